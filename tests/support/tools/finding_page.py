"""Writes docs/reference/findings.md from the rules: `PYTHONPATH=tests python -m support.tools.finding_page`."""

from pathlib import Path

from gossamer.ops.diagnosis.registry import KINDS, RETIRED_KINDS

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/findings.md"
HEAD = """# Kinds of findings

Each finding of [`gossamer doctor`](administration.md#doctor), and each [alert](monitoring.md#alerts) of
`gossamer stat`, has one of these kinds. Use the kind in `doctor --ignore`, in scripts and in Prometheus rules. The
finding itself has the evidence and the remedy. Only `doctor` reports the kinds that describe a risky setting.

<!-- Generated from the rules' declarations. CONTRIBUTING.md has the command. -->

| Kind | Meaning |
|---|---|
"""


def page():
    rows = "".join(f"| `{kind}` | {kind.description} |\n" for kind in KINDS)
    retired = ", ".join(f"`{name}`" for name in RETIRED_KINDS)
    return f"{HEAD}{rows}\n`--ignore` also accepts these names, which no finding has: {retired}.\n"


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
