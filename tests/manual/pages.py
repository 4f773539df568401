"""Reads the sh blocks, properties blocks and code spans of README.md and docs/*.md. Runs none of them."""
import re
import subprocess
import textwrap
from dataclasses import dataclass, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGES = {path.stem: path for path in [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]}
MARKUP = re.compile(r"^ *```(?P<language>\w*)[^\n]*\n(?P<block>.*?)^ *```|^#+ (?P<heading>[^\n]*)|(?P<ticks>``?)(?P<span>[^`].*?)(?P=ticks)", re.S | re.M)
KINDS = {"sh": "sh", "bash": "sh", "shell": "sh", "properties": "properties"}


@dataclass(frozen=True)
class Snippet:
    page: str
    line: int
    heading: str
    #: sh, properties or inline.
    kind: str
    text: str

    @property
    def key(self) -> str:
        """Identifies it for the coverage check. An inline command that a page repeats counts once."""
        return f"{self.page}:{self.text if self.kind == 'inline' else self.line}"

    def __str__(self) -> str:
        first = self.text.partition("\n")[0]
        return f"{PAGES[self.page].relative_to(ROOT)}:{self.line}: `{first}`"


def snippets(page: str) -> list[Snippet]:
    text, heading, found = PAGES[page].read_text(), "", []
    for match in MARKUP.finditer(text):
        line = text.count("\n", 0, match.start()) + 1
        if match["heading"]:
            heading = match["heading"]
        elif match["span"]:
            # A table cell has to escape a pipe.
            found.append(Snippet(page, line, heading, "inline", match["span"].replace("\n", " ").replace("\\|", "|")))
        elif match["language"] in KINDS:
            found.append(Snippet(page, line + 1, heading, KINDS[match["language"]], textwrap.dedent(match["block"])))
    return found


def commands(block: Snippet) -> list[Snippet]:
    """Splits an sh block wherever bash would show a new prompt."""
    found: list[Snippet] = []
    pending: list[str] = []
    for number, line in enumerate(block.text.splitlines(), block.line):
        if not pending and line.strip()[:1] in ("", "#"):
            continue
        pending.append(line)
        text = "\n".join(pending)
        if not line.endswith("\\") and not subprocess.run(["bash", "-nc", text], capture_output=True, env={}, check=False).stderr:
            found.append(replace(block, line=number + 1 - len(pending), text=text))
            pending = []
    assert not pending, f"{block}: bash cannot parse the block from `{pending[0]}` on"
    return found


def settings(properties: str) -> dict[str, str]:
    return dict(re.findall(r"(?m)^([^#=\n]+)=(.*)$", properties))
