"""Makes container images without Docker, as archives in `images/` that start.sh imports."""

import hashlib
import json
import pathlib
import platform
import re
import shutil
import subprocess
import tarfile
import tempfile

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def write_busybox():
    """The image for sandboxes and applications."""
    write("busybox", "1", shutil.which("busybox"), {"Cmd": ["sleep", "9999999"]})


def write_tradewind(tag, program):
    """An image with the settings of the Dockerfile."""
    write("tradewind", tag, program, {"Env": ["PATH=/", "TRADEWIND_DATA=/data"]})


def write(name, tag, program, settings):
    """Writes local.test/NAME:TAG, which has only the program and its libraries."""
    libraries = subprocess.run(["ldd", program], check=False, text=True, capture_output=True).stdout
    with tempfile.TemporaryDirectory() as scratch:
        layer = pathlib.Path(scratch, "layer.tar")
        with tarfile.open(layer, "w", dereference=True) as archive:
            archive.add(program, name)
            for library in re.findall(r"(/\S+) \(0x", libraries):
                archive.add(library)
        config = {
            "architecture": ARCHITECTURES[platform.machine()],
            "os": "linux",
            "config": {"Entrypoint": [f"/{name}"], "User": "65532:65532", **settings},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]},
        }
        manifest = [{"Config": "config.json", "RepoTags": [f"local.test/{name}:{tag}"], "Layers": [layer.name]}]
        pathlib.Path(scratch, "config.json").write_text(json.dumps(config))
        pathlib.Path(scratch, "manifest.json").write_text(json.dumps(manifest))
        shutil.make_archive(f"images/{name}-{tag}", "tar", scratch)
