"""Clients that are killed now and then and started again.

Owns: one process after the other from the same command. Never: judges what one did.
"""
import random, subprocess, threading, time

# Some end by themselves when there is nothing to do: they are started again no more often than this.
PAUSE = 4
LOOK = 0.1


class Life(threading.Thread):
    """Keeps a command running, and kills it after some seconds `between` these, until it is to be quiet."""

    def __init__(self, command, log, seed, between=(5, 60)):
        super().__init__(daemon=True)
        self.command, self.log, self.rng, self.between = command, log, random.Random(seed), between
        self.process, self.starts, self.kills, self.quiet, self.over = None, 0, 0, threading.Event(), threading.Event()

    def run(self):
        while not self.over.is_set():
            with open(self.log, "ab") as log:
                self.process = subprocess.Popen(self.command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
            self.starts += 1
            due = time.monotonic() + self.rng.uniform(*self.between)
            # Its process is ended here alone: whoever else did it could meet the one before.
            while self.process.poll() is None and not self.over.wait(LOOK):
                if time.monotonic() > due and not self.quiet.is_set():
                    self.kills += 1
                    break
            self.process.kill()
            self.process.wait()
            self.over.wait(PAUSE)

    def end(self):
        self.over.set()
        self.join()
