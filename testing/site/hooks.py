"""MkDocs hooks that let the manual's Markdown stay as GitHub reads it.

A link to a folder, to a source file or out of docs/ gets a generated page under repository/, so the site
needs no address of the repository. Lists get the indentation that Python-Markdown requires. The site has
its own copy of Mermaid, so that diagrams also show offline.
"""

import os
import posixpath
import re
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, InclusionLevel
from mkdocs.utils import get_relative_url

ROOT = Path(__file__).resolve().parents[2]
GENERATED = "repository/"
MERMAID = "assets/mermaid/"
UNSEARCHED = "---\nsearch: { exclude: true }\n---\n"
# Search weights by path prefix, so that a page with the remedy ranks above those that only mention a term.
BOOSTS = {
    "reference/errors.md": 4.0,
    "reference/options.md": 2.0,
    "guides/runbooks.md": 2.0,
    "guides/symptoms.md": 2.0,
    "guides/troubleshooting.md": 2.0,
    "decisions/": 0.3,
    "testing.md": 0.3,
}
LINK = re.compile(r"(?<=\]\()[^)#\s:]+(?=[)#])")
LIST_ITEM = re.compile(r"(-|\d+\.) ")


def site_path(path: str) -> str:
    """Maps a path in the repository to one in the site's sources."""
    if path.startswith("docs/") and path.endswith((".md", ".png", ".svg")):
        return path.removeprefix("docs/")
    # MkDocs would turn a README into its folder's index, and skips names that start with a dot.
    name = path.removesuffix(".md").lower().replace("readme", "about").replace(".", "-")
    return f"{GENERATED}{name}.md"


def lines_with_fences(text: str) -> Iterator[tuple[str, str | None]]:
    """Yields each line with the opening fence of its code block, if it is in one."""
    fence = None
    for line in text.splitlines():
        is_fence = line.lstrip().startswith("```")
        yield line, fence or (line if is_fence else None)
        if is_fence:
            fence = None if fence else line


def indent_lists(text: str) -> str:
    """Indents the content of list items by four spaces, and puts an empty line after an item with blocks."""
    lines: list[str] = []
    has_blocks = False
    for line, fence in lines_with_fences(text):
        start = fence or line
        indent = len(start) - len(start.lstrip(" "))
        if indent in (2, 3):
            has_blocks = has_blocks or lines[-1:] == [""]
            line = " " * (4 - indent) + line
        elif indent == 0 and line:
            if has_blocks and not fence and LIST_ITEM.match(line):
                lines.append("")
            has_blocks = False
        lines.append(line)
    return "\n".join(lines)


def map_links(text: str, change: Callable[[re.Match[str]], str]) -> str:
    """Changes the path of each relative link outside code blocks."""
    return "\n".join(line if fence else LINK.sub(change, line) for line, fence in lines_with_fences(text))


def convert(path: str, text: str, targets: list[str]) -> str:
    """Converts the Markdown at a path in the repository, and adds the paths that it links to to `targets`."""

    def relink(link: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(path), link[0]))
        if target.startswith("..") or not (ROOT / target).exists():
            raise PluginError(f"{path} links to {target}, which is not in the repository")
        targets.append(target)
        return posixpath.relpath(site_path(target), posixpath.dirname(site_path(path)) or ".")

    return indent_lists(map_links(text, relink))


def render(path: str, targets: list[str]) -> str:
    """Returns the page for a document, a folder or a source file."""
    source = ROOT / path
    if source.is_dir():
        names = sorted(entry.name for entry in source.iterdir())
        listing = "".join(f"- [`{name}`]({source.name}/{name})\n" for name in names)
        return convert(path, f"{UNSEARCHED}# {path}\n\n{listing}", targets)
    text = source.read_text(encoding="utf-8")
    if source.suffix == ".md":
        return convert(path, text, targets)
    return f"{UNSEARCHED}# {path}\n\n````{source.suffix[1:]}\n{text.rstrip()}\n````\n"


def on_files(files: Any, config: Any) -> Any:
    """Converts the pages of docs/, and adds a page for everything else that links lead to."""
    targets: list[str] = []
    for page in files.documentation_pages():
        page.content_string = render(f"docs/{page.src_uri}", targets)
    while targets:
        path = targets.pop()
        uri = site_path(path)
        if uri.startswith(GENERATED) and files.get_file_from_path(uri) is None:
            text = render(path, targets)
            files.append(File.generated(config, uri, content=text, inclusion=InclusionLevel.NOT_IN_NAV))
    with tarfile.open(os.environ["MERMAID_PACKAGE"]) as package:
        for path in ["dist/mermaid.min.js", "LICENSE"]:
            member = package.extractfile(f"package/{path}")
            if member is None:
                raise PluginError(f"{path} is not a file in the Mermaid package")
            files.append(File.generated(config, MERMAID + posixpath.basename(path), content=member.read()))
    return files


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """Sets the page's search weight. Front matter would show as a table on GitHub."""
    for prefix, boost in BOOSTS.items():
        if page.file.src_uri.startswith(prefix):
            page.meta["search"] = {"boost": boost}
    return markdown


def on_page_content(html: str, page: Any, **_: Any) -> str:
    """Loads Mermaid on a page with diagrams. Otherwise the theme would fetch it from the internet."""
    if 'class="mermaid"' not in html:
        return html
    return f'<script src="{get_relative_url(MERMAID + "mermaid.min.js", page.url)}"></script>\n{html}'
