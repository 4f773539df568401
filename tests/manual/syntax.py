"""Checks subcommands and flags against the programs' help, and tells a complete command from a mention of one."""
import json
import re
import shlex
import subprocess
from functools import cache

from machines import Json
from programs import KAFKA_SCRIPTS

#: A program where the shell, `sudo`, `kubectl exec` or `docker compose exec` expects one, with its arguments.
CALL = re.compile(r"""(?:^|[|;(]|&&|\s--\s|\bexec\ \w\S*\ |\bsudo\ (?:-u\ \S+\ )?)\s*(?:\w+=\S*\s+)*
                      ((?:ottla|curl|kafka-[a-z-]+(?:\.sh)?)(?=\s|$)(?:'[^']*'|"[^"]*"|[^|;&<>\#)\n'"])*)""", re.M | re.X)
#: Capitals stand for a value, except in a variable, a setting's value, a mechanism's name and an HTTP method.
PLACEHOLDER = re.compile(r"…|(?<=[ :/@])(?!(?:GET|PUT|POST|DELETE|NULL)\b)[A-Z][A-Z_]*(?![\w-])")


class UnknownNameError(Exception):
    """A subcommand, flag or script does not exist."""


@cache
def output(*words: str) -> str:
    return subprocess.run(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def is_complete(text: str) -> bool:
    """Whether the text has commands that can run as they stand. Raises UnknownNameError."""
    calls = [shlex.split(call.replace("…", "")) for call in CALL.findall(text.replace("\\\n", " "))]
    complete = [check_call(words) for words in calls]
    return any(complete) and not PLACEHOLDER.search(text)


def check_call(words: list[str]) -> bool:
    if words[0] == "curl":
        return any(not word.startswith("-") for word in words[1:])
    if words[0] != "ottla":
        return check_kafka_script([], words)
    if words[1:] and words[1].startswith("kafka-"):
        return check_kafka_script(["ottla"], words[1:])
    return check_ottla(words[1:])


def check_kafka_script(prefix: list[str], words: list[str]) -> bool:
    script, *arguments = words
    if script.removesuffix(".sh") not in KAFKA_SCRIPTS:
        raise UnknownNameError(f"{script} is not in KAFKA_SCRIPTS of tests/manual/programs.py")
    if prefix and "--bootstrap-server" not in output(*prefix, script, "--help"):
        raise UnknownNameError(f"ottla does not include {script}")
    subcommand = [word for word in arguments[:1] if word[0].islower()]
    if subcommand and subcommand[0] not in re.findall(r"[\w-]+", output(*prefix, script, "--help")):
        raise UnknownNameError(f"{script} has no subcommand {subcommand[0]}")
    flags = [word.partition("=")[0] for word in arguments if word.startswith("--")]
    if "--bootstrap-server" in flags and not PLACEHOLDER.search(" ".join(words)):
        return True
    for flag in flags:
        # Kafka's help wraps a long flag after a hyphen.
        known = re.findall(r"--\w[\w-]*", output(*prefix, script, *subcommand, "--help"))
        if not any(flag == one or (one.endswith("-") and flag.startswith(one)) for one in known):
            raise UnknownNameError(f"{script} has no flag {flag}")
    return False


def check_ottla(words: list[str]) -> bool:
    command: Json = json.loads(output("ottla", "help", "--json"))["items"][0]
    path, rest, has_operands, lacks_value = ["ottla"], iter(words), False, False
    for word in rest:
        if word in ("-h", "--help", "-V", "--version"):
            return True
        if re.match(r"--?[A-Za-z]", word):
            flag = word.partition("=")[0] if word.startswith("--") else word[:2]
            option = re.search(rf"(?m)^ {{2,6}}(?:-\w, )?{re.escape(flag)}(?![\w-])(?:, \S+)?( <)?", output(*path, "--help"))
            if not option:
                raise UnknownNameError(f"`{' '.join(path)}` has no flag {flag}")
            if option[1] and flag == word:
                lacks_value = next(rest, None) is None
        elif command["commands"]:
            if word.isupper():
                return False
            command = next((one for one in command["commands"] if word in (one["name"], *one["aliases"])), {})
            if not command:
                raise UnknownNameError(f"`{' '.join(path)}` has no subcommand {word}")
            path.append(word)
        else:
            has_operands = True
    if has_operands or lacks_value:
        return not lacks_value
    usage = output(*path, "--help")
    if "<COMMAND>" in usage or any(one["positional"] and one["required"] for one in command["arguments"]):
        return False
    # A bare name counts as a command if it offers --watch, and therefore only reads.
    return words != path[1:] or "--watch" in usage
