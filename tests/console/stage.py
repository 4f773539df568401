"""What the flows stand on: brokers of the binary, one browser, and questions to the console as a page asks them.

Owns every process that it starts, and ends those alone.
"""
from __future__ import annotations

import io
import json
import os
import re
import subprocess
import tempfile
import urllib.error
import urllib.request
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from labels import mislabelled
from PIL import Image
from playwright.sync_api import BrowserContext, Error, Page, Request, Route, expect, sync_playwright
from support.broker import OttlaDev, OttlaProcess
from support.waiting import Waiter

ROOT = Path(__file__).resolve().parents[2]
DOCS, PAGE = ROOT / "docs/console", ROOT / "broker/console/page"
until = Waiter(40, pause=0.05).until
# A read fails if the clipboard changes meanwhile.
READ_CLIPBOARD = "navigator.clipboard.readText().catch(() => '')"


def from_tree(route: Route) -> None:
    """Answers with a file of the page as it is now."""
    file = PAGE / (re.sub(r"^.*/console/", "", route.request.url.split("#")[0]) or "index.html")
    route.fulfill(path=file)


@dataclass
class Broker:
    """A running `ottla dev`, as it says it is."""

    process: OttlaProcess
    ready: dict[str, Any]

    @property
    def bootstrap(self) -> str:
        return self.ready["bootstrap"]

    @property
    def link(self) -> str:
        return self.ready["console"].split("#")[0]

    @property
    def http(self) -> str:
        return self.ready["http"]

    def signed_in(self, name: str, secret: str) -> str:
        """The cookie of a session."""
        sent = {"Content-Type": "application/json", "Origin": self.http}
        request = urllib.request.Request(f"{self.link}api/sign-in", json.dumps({"name": name, "secret": secret}).encode(), sent)
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.headers["Set-Cookie"].split(";")[0]

    def ask(self, name: str, args: dict[str, Any] | None = None, **headers: str) -> tuple[int, Any]:
        """A question as the page sends it; headers with underscores for dashes change who seems to ask."""
        sent = {"Content-Type": "application/json", "Origin": self.http, **{k.replace("_", "-"): v for k, v in headers.items()}}
        request = urllib.request.Request(f"{self.link}api/{name}", json.dumps(args or {}).encode(), sent)
        try:
            with urllib.request.urlopen(request, timeout=60) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as refused:
            return refused.code, json.loads(refused.read() or b"{}")

    def control(self, control: str, **parameters: object) -> None:
        """Calls a control of the test kit."""
        request = urllib.request.Request(f"{self.ready['control']}/{control}", json.dumps(parameters).encode(), {"Content-Type": "application/json"})
        urllib.request.urlopen(request, timeout=60).close()

    def stop(self) -> None:
        self.process.stop()


@dataclass
class Stage:
    """One browser for all flows; each has contexts and brokers of its own."""

    ottla: Path
    cache: Path
    pictures: bool
    shows: bool
    from_tree: bool
    brokers: list[Broker] = field(default_factory=list)
    contexts: list[BrowserContext] = field(default_factory=list)
    elsewhere: list[str] = field(default_factory=list)
    # Whether the flow has sent a labelled record again.
    has_copies: bool = False

    def __enter__(self) -> Stage:
        self.playwright = sync_playwright().start()
        self.browser = self.playwright.chromium.launch(executable_path="/usr/bin/chromium", args=["--no-sandbox"])
        self.folder = tempfile.TemporaryDirectory()
        expect.set_options(timeout=40_000)
        return self

    def __exit__(self, *_: object) -> None:
        self.clear()
        self.browser.close()
        self.playwright.stop()
        self.folder.cleanup()

    def broker(self, *settings: str, brokers: int = 1, control: bool = False) -> Broker:
        """Starts one on free ports, or a cluster in one process."""
        words = ["--brokers", str(brokers)] if brokers > 1 else []
        words += ["--control"] if control else []
        words += [word for setting in settings for word in ("--set", setting)]
        return self.started(OttlaDev(self.ottla, *words))

    def server(self, log: Path, *settings: str) -> Broker:
        """Starts `ottla serve` with the console on, and its log in a file."""
        words = [str(self.ottla), "serve", "--port", "0", "--print", "json", "--exit-with-parent", "--log", "warn"]
        words += ["--set", "ottla.balance.disk.percent=100"]
        words += [word for setting in (f"log.dirs={log}.data", "ottla.console=on", *settings) for word in ("--set", setting)]
        log.write_text("")
        return self.started(OttlaProcess(words, log))

    def started(self, process: OttlaProcess) -> Broker:
        process.stop_seconds = 20
        broker = Broker(process, process.start().ready_line)
        self.brokers.append(broker)
        return broker

    def run(self, broker: Broker, *words: str, stdin: str = "") -> str:
        """The command line, for what a person would do there."""
        done = subprocess.run([self.ottla, *words, "-b", broker.bootstrap], input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout

    def context(self, **options: Any) -> BrowserContext:
        """A browser of its own, which may ask nobody but brokers of ours."""
        context = self.browser.new_context(**{"viewport": {"width": 1280, "height": 800}, **options})
        context.grant_permissions(["clipboard-read", "clipboard-write"])

        def look(request: Any) -> None:
            if not request.url.startswith(("http://127.0.0.1:", "https://127.0.0.1:", "http://localhost:", "https://localhost:", "blob:")):
                self.elsewhere.append(request.url)

        context.on("request", look)
        context.on("requestfinished", self.check_labels)
        if self.from_tree:
            context.route(re.compile(r"/console/(?!api/)"), from_tree)
        self.contexts.append(context)
        return context

    def check_labels(self, request: Request) -> None:
        """Fails the flow if any page gets a record under another topic, partition or offset than its label names."""
        if not request.url.endswith("/api/records"):
            return
        try:
            response = request.response()
            rows = response.json()["records"] if response and response.ok else []
        except Error:
            return  # The page was closed or reloaded meanwhile.
        self.elsewhere += mislabelled(json.loads(request.post_data or "{}")["topic"], rows, self.has_copies)

    def page(self, url: str, **options: Any) -> Page:
        page = self.context(**options).new_page()
        page.on("pageerror", lambda error: self.elsewhere.append(f"script error: {error}"))
        page.goto(url)
        return page

    def picture(self, page: Page, name: str) -> None:
        """Keeps a picture for the docs, in light and dark."""
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            if not self.pictures and not self.shows:
                continue
            taken = page.screenshot(animations="disabled")
            if self.pictures:
                DOCS.mkdir(exist_ok=True)
                # A page has few colours: a third of the bytes say the same.
                few = Image.open(io.BytesIO(taken)).convert("RGB").quantize(256, Image.Quantize.MAXCOVERAGE, dither=Image.Dither.NONE)
                few.save(DOCS / f"{name}-{scheme}.png", optimize=True)
            else:
                self.shown(f"{name}-{scheme}").write_bytes(taken)

    def shown(self, name: str) -> Path:
        folder = self.cache / "pictures"
        folder.mkdir(parents=True, exist_ok=True)
        return folder / f"{name}.png"

    def accessible(self, page: Page) -> None:
        """Asks axe-core, in light and dark."""
        page.evaluate(Path(os.environ["AXE"]).read_text())
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            found = page.evaluate("async () => (await axe.run()).violations.map((of) => [of.id, of.help, of.nodes.map((node) => node.html.slice(0, 200))])")
            assert not found, f"{page.url} ({scheme}): {json.dumps(found, indent=1)}"

    def evidence(self, name: str) -> str:
        """What the pages of a failed flow look like."""
        pages = [page for context in self.contexts for page in context.pages]
        for index, page in enumerate(pages):
            page.screenshot(path=self.shown(f"failed-{name}-{index}"))
        return f"pictures: {self.cache}/pictures/failed-{name}-*.png" if pages else ""

    def clear(self) -> None:
        """Ends what a flow began; nothing may have been asked of anybody else."""
        for context in self.contexts:
            context.close()
        for broker in self.brokers:
            broker.stop()
        self.contexts, self.brokers, self.has_copies = [], [], False
        found, self.elsewhere = self.elsewhere, []
        assert not found, found
