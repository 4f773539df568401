"""Decides which code of the manual has to run, and reports the code that did not."""
from pages import PAGES, Snippet, commands, snippets
from syntax import UnknownNameError, is_complete

KUBERNETES = "needs a real Kubernetes; the step `kubernetes` tests the chart with a stand-in for the kubelet"
#: The page, the start of exactly one block or inline command, and why it cannot run here.
EXCUSES = [
    ("docker", "export COMPOSE_FILE=", "needs a Docker daemon"),
    ("installing", "sudo -u ottla", "needs systemd"),
    ("kubernetes", "docker build", KUBERNETES),
    ("kubernetes", "helm upgrade --install", KUBERNETES),
    ("kubernetes", "helm upgrade ottla", KUBERNETES),
    ("kubernetes", "kubectl get secret", KUBERNETES),
    ("kubernetes", "kubectl create secret generic sources", KUBERNETES),
    ("kubernetes", "ottla cluster secret", KUBERNETES),
    ("kubernetes", "kubectl patch pvc", KUBERNETES),
    ("kubernetes", "kubectl delete pvc data", KUBERNETES),
    ("kubernetes", "kubectl delete pvc,secret", KUBERNETES),
]
OR_EXCUSE = "If it cannot run in a test, add it to EXCUSES in tests/manual/coverage_check.py."


def required(pages: list[str]) -> tuple[list[Snippet], list[str]]:
    """The blocks and complete inline commands of the pages, and the unknown names in any of their code."""
    found: dict[str, Snippet] = {}
    problems = []
    for snippet in (one for page in pages for one in snippets(page)):
        try:
            if snippet.kind == "properties" or is_complete(snippet.text) or snippet.kind == "sh":
                found.setdefault(snippet.key, snippet)
        except UnknownNameError as error:
            problems.append(f"{snippet}: {error}. Correct the page.")
    return list(found.values()), problems


def parts(snippet: Snippet) -> list[Snippet]:
    return commands(snippet) if snippet.kind == "sh" else [snippet]


def is_excused(snippet: Snippet) -> bool:
    return any(snippet.page == page and snippet.text.startswith(start) for page, start, _ in EXCUSES)


def stale_excuses(pages: list[str], wanted: list[Snippet], used: set[str]) -> list[str]:
    problems = []
    for page, start, _ in EXCUSES:
        if page in PAGES and page not in pages:
            continue
        excuse = f"tests/manual/coverage_check.py: the excuse for `{start}` in {page}.md"
        matches = [one for one in wanted if one.page == page and one.text.startswith(start)]
        if len(matches) != 1:
            problems.append(f"{excuse} matches {len(matches)} commands. Remove it, or make it match one.")
        elif all(part.key in used for part in parts(matches[0])):
            problems.append(f"{excuse} is not needed, because a scenario runs it. Remove it.")
    return problems


def unused_blocks(wanted: list[Snippet], used: set[str]) -> list[str]:
    problems = []
    for block in wanted:
        if block.kind != "inline" and (missing := [part for part in parts(block) if part.key not in used]):
            index = [one for one in snippets(block.page) if one.kind == block.kind and one.heading.startswith(block.heading)].index(block)
            call = f'page.{"paste" if block.kind == "sh" else "properties"}("{block.heading}", {index})'
            problems.append(f'{missing[0]}: no scenario uses this. Call {call} in a @scenario("{block.page}") of tests/manual/scenarios, '
                            f"and assert its effect. {OR_EXCUSE}")
    return problems
