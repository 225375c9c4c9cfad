"""Creates a virtual environment that extends this Python's packages, and prints the folder for new ones.

`venv --system-site-packages` would skip the packages of an environment such as Ray's, and takes seconds to copy pip.
"""

import importlib.util
import shlex
import site
import sys
import venv
from pathlib import Path


def create(folder: Path) -> Path:
    lacks_pip = not importlib.util.find_spec("pip") and bool(importlib.util.find_spec("ensurepip"))
    venv.create(folder, symlinks=True, with_pip=lacks_pip, system_site_packages=sys.prefix == sys.base_prefix)
    packages = next(folder.glob("lib/*/site-packages"))
    lines = [f"import site; site.addsitedir({path!a})\n" for path in site.getsitepackages()]
    (packages / "inherited.pth").write_text("".join(lines))
    for name in ("pip", "pip3"):
        program = folder / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(str(folder / "bin/python"))} -m pip "$@"\n')
        program.chmod(0o755)
    return packages


if __name__ == "__main__":
    sys.stdout.write(str(create(Path(sys.argv[1]))))
