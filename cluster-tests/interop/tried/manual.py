"""The code of a page of docs/use, so that a row runs what a user would copy."""

import re

from servers import ROOT


def page(name: str) -> str:
    return (ROOT / "docs/use" / name).read_text()


def block_with(text: str, name: str = "redis-clients.md") -> str:
    blocks: list[str] = re.findall(r"^```\w*\n(.*?)^```", page(name), re.MULTILINE | re.DOTALL)
    return next(block for block in blocks if text in block)
