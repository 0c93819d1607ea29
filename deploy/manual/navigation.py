"""Makes the site's navigation from the manual's table of contents, ``docs/README.md``.

- Each heading begins a section, and each paragraph that ends with a colon begins a group within the section.
- Each page that a list links to appears once, under its own title. Links to a part of a page are left out.
- A link to a directory, or to a directory's README, stands for all pages of the directory.
"""

from pathlib import Path

from manual.pages import links_in, pages_in, parse, text_of, title_of

#: Zensical's form of a navigation. An entry is the path of a page, or a title with a path or with further entries.
Entries = list["str | dict[str, str | Entries]"]


def navigation(root: Path) -> Entries:
    """Returns the navigation for the repository in ``root``."""
    contents = root / "docs/README.md"
    sections: Entries = [{"Overview": "README.md"}, {"Contents": "docs/README.md"}]
    section = group = sections
    listed = set()
    for block in parse(contents.read_text()).children:
        if block.tag == "h2":
            section = group = []
            sections.append({text_of(block): section})
        elif block.tag == "p" and text_of(block).endswith(":"):
            group = []
            section.append({text_of(block).removesuffix(":"): group})
        elif block.tag == "ul":
            for link, target in links_in(block, contents.parent):
                if "#" not in str(link.attrs["href"]) and target not in listed:
                    listed.add(target)
                    group.append(_entry(text_of(link), target, root))
    return sections


def _entry(link_text: str, target: Path, root: Path) -> dict[str, str | Entries]:
    if target.name == "README.md":
        target = target.parent
    if not target.is_dir():
        return {title_of(target): str(target.relative_to(root))}
    pages = dict.fromkeys([target / "README.md", *pages_in(target)])
    return {link_text.capitalize(): [str(page.relative_to(root)) for page in pages]}
