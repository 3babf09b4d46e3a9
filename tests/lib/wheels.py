"""Small wheels for the tests of swarm_program."""

import zipfile

INSTALLER = "installer-1.0-py3-none-any.whl"
# The tests on hosts run the real installer.
UNZIPPING_INSTALLER = """
import sys, sysconfig, zipfile
for wheel in (word for word in sys.argv if word.endswith(".whl")):
    zipfile.ZipFile(wheel).extractall(sysconfig.get_path("purelib"))
"""


def write_wheel(path, files):
    project, version, tag = path.stem.split("-", 2)
    metadata = {
        "METADATA": f"Metadata-Version: 2.1\nName: {project}\nVersion: {version}\n",
        "WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
        "RECORD": "",
    }
    files = files | {f"{project}-{version}.dist-info/{name}": text for name, text in metadata.items()}
    with zipfile.ZipFile(path, "w") as wheel:
        for name, text in files.items():
            wheel.writestr(name, text)
    return path


def write_installer(folder, program=UNZIPPING_INSTALLER):
    return write_wheel(folder / INSTALLER, {"installer/__init__.py": "", "installer/__main__.py": program})
