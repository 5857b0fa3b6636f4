"""The manual as mdBook builds it."""

import html
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from urllib.parse import unquote, urlsplit

from blocks import ROOT

DOCS = ROOT / "docs"


class Book(unittest.TestCase):
    def test_the_summary_lists_each_page_once(self):
        listed = re.findall(r"\]\((.+?)\)", (DOCS / "SUMMARY.md").read_text())
        pages = [str(it.relative_to(DOCS)) for it in DOCS.rglob("*.md")]
        self.assertCountEqual([*listed, "SUMMARY.md"], pages)

    def test_it_builds_without_a_warning_or_a_broken_link(self):
        book = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        command = [os.environ["CMTP_MDBOOK"], "build", DOCS, "--dest-dir", book]
        quiet = {**os.environ, "MDBOOK_LOG": "warn"}
        built = subprocess.run(command, env=quiet, capture_output=True, text=True, check=False)
        self.assertEqual((built.returncode, built.stderr), (0, ""))
        pages = {it: it.read_text() for it in book.rglob("*.html")}
        self.assertIn(book / "repository/cmtp-spec/spec/00-overview.html", pages)
        broken = []
        for page, text in pages.items():
            for link in set(re.findall(r'<(?:a|img) [^>]*?(?:href|src)="(.*?)"', text)):
                url = urlsplit(html.unescape(link))
                if url.scheme:
                    continue
                target = (page.parent / unquote(url.path)).resolve() if url.path else page
                has_anchor = not url.fragment or f'id="{unquote(url.fragment)}"' in pages.get(target, "")
                if not (target.is_relative_to(book) and target.is_file() and has_anchor):
                    broken.append(f"{page.relative_to(book)}: {link}")
        self.assertFalse(broken, "\n".join(broken))
