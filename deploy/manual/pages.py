"""Converts the pages, which are written for GitHub, for the site.

- The site has the layout of the repository, so a link may leave ``docs/``.
- A link to a directory leads to a list of its pages, and a link to any other file to a copy in plain text.
- Zensical's Markdown has other rules than GitHub's for lists and tables. So a CommonMark parser renders the pages,
  except for their headings, from which Zensical makes the anchors and the table of contents.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode

_MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
_PICTURE_SUFFIXES = (".png", ".svg")


def pages_in(directory: Path) -> list[Path]:
    """Returns the pages that are directly in a directory."""
    return sorted(directory.glob("*.md"))


def parse(text: str) -> SyntaxTreeNode:
    return SyntaxTreeNode(_MARKDOWN.parse(text))


def text_of(block: SyntaxTreeNode) -> str:
    """Returns the text of a heading or a paragraph, without its markup."""
    return "".join(node.content for node in block.walk() if node.type in ("text", "code_inline"))


def title_of(page: Path) -> str:
    """Returns the first heading of a page."""
    return text_of(parse(next(line for line in page.read_text().splitlines() if line.startswith("# "))))


def links_in(block: SyntaxTreeNode, directory: Path) -> Iterator[tuple[SyntaxTreeNode, Path]]:
    """Yields each link or picture that names a path, with its target. ``directory`` is that of the page."""
    for node in block.walk():
        if node.type in ("link", "image"):
            url = urlsplit(str(node.attrGet("href") or node.attrGet("src")))
            if url.path and not url.scheme:
                yield node, (directory / url.path).resolve()


def convert_all(first_page: Path, output: Path) -> None:
    """Writes a page into ``output``, with everything that can be reached from it by links."""
    pending, done = {first_page}, set()
    while pending:
        source = pending.pop()
        done.add(source)
        copy = output / source.relative_to(first_page.parent)
        copy.parent.mkdir(parents=True, exist_ok=True)
        pending |= _convert(source, copy) - done


def _convert(source: Path, copy: Path) -> set[Path]:
    """Writes the site's form of a file or a directory, and returns the targets of its links."""
    if (source / "README.md").exists():
        return {source / "README.md"}
    if source.is_dir():
        copy.mkdir(exist_ok=True)
        items = "".join(f"- [{title_of(page)}]({page.name})\n" for page in pages_in(source))
        return _write_page(f"# Pages in {source.name}/\n\n{items}", source, copy / "README.md")
    if source.suffix == ".md":
        return _write_page(source.read_text(), source.parent, copy)
    if source.suffix in _PICTURE_SUFFIXES:
        shutil.copyfile(source, copy)
    else:
        # A browser would download a file with another suffix. The byte order mark tells it the encoding.
        copy.with_name(f"{copy.name}.txt").write_text(source.read_text(), encoding="utf-8-sig")
    return set()


def _write_page(text: str, directory: Path, copy: Path) -> set[Path]:
    """Writes the site's form of a page in ``directory``, and returns the targets of its links."""
    page = parse(text)
    links = list(links_in(page, directory))
    for link, target in links:
        if target.is_dir():
            link.attrs["href"] = f"{str(link.attrs['href']).rstrip('/')}/README.md"
        elif target.suffix not in (".md", *_PICTURE_SUFFIXES):
            link.attrs["href"] = f"{link.attrs['href']}.txt"
    copy.write_text("\n".join(_render(block) for block in page.children))
    return {target for _, target in links}


def _render(block: SyntaxTreeNode) -> str:
    if block.type == "heading":
        return f"{block.markup} {block.children[0].content}\n"
    return _MARKDOWN.renderer.render(block.to_tokens(), _MARKDOWN.options, {})
