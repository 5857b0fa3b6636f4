"""An mdBook preprocessor that adds the repository's files to which the manual links, such as the specification.

A relative link that leaves `docs` then works in the book as it does in a checkout.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
SPECIFICATION = ROOT / "cmtp-spec/spec"
# mdBook's own names for two pages.
RENAMED = {"README.md": Path("index.md"), "SUMMARY.md": Path("toc.md")}
# The path of a relative link, without its anchor.
LINK = re.compile(r"(?<=\]\()[^\s#:()]+(?=[#)])")


def place(file: Path) -> Path:
    """Returns the path in the book of a file or a directory."""
    if file.is_relative_to(DOCS):
        path = file.relative_to(DOCS)
        return RENAMED.get(str(path), path)
    path = "repository" / file.relative_to(ROOT)
    return path if path.suffix == ".md" else Path(f"{path}.md")


def as_markdown(file: Path) -> str:
    if file.suffix == ".md":
        return file.read_text()
    title = f"# {file.relative_to(ROOT)}\n\n"
    if file.is_dir():
        names = sorted(it.name for it in file.iterdir() if it.is_file())
        return title + "".join(f"- `{name}`\n" for name in names)
    return f"{title}``````{file.suffix[1:]}\n{file.read_text()}``````\n"


def relink(file: Path, text: str, linked: list[Path]) -> str:
    """Points the links of a page at their places in the book, and appends new files outside `docs` to `linked`."""

    def replace(link: re.Match[str]) -> str:
        target = (file.parent / link[0]).resolve()
        if not target.exists():
            return link[0]
        if not target.is_relative_to(DOCS) and target not in linked:
            linked.append(target)
        return os.path.relpath(place(target), place(file).parent)

    return LINK.sub(replace, text) if file.suffix == ".md" else text


def chapters(items: list[Any]) -> Iterator[Any]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def chapter(name: str, path: str | None = None, **fields: Any) -> Any:
    empty = {"content": "", "sub_items": [], "parent_names": []}
    return {"Chapter": {"name": name, "path": path, "source_path": path, **empty, **fields}}


def add_linked_files(book: Any) -> None:
    linked: list[Path] = []
    for page in chapters(book["items"]):
        page["content"] = relink(DOCS / page["source_path"], page["content"], linked)
    # The list grows while this reads it.
    texts = {file: relink(file, as_markdown(file), linked) for file in linked}
    specification = []
    others = []
    for file, text in sorted(texts.items()):
        if file.parent == SPECIFICATION:
            title = text.partition("\n")[0].removeprefix("# ")
            specification.append(chapter(title, str(place(file)), content=text, parent_names=["Specification"]))
        else:
            others.append(chapter(str(file.relative_to(ROOT)), str(place(file)), content=text))
    book["items"] += [
        {"PartTitle": "From the repository"},
        chapter("Specification", sub_items=specification),
        chapter("Other files", sub_items=others),
    ]


# mdBook first calls this with `supports RENDERER`.
if len(sys.argv) == 1:
    _, book = json.load(sys.stdin)
    add_linked_files(book)
    json.dump(book, sys.stdout)
