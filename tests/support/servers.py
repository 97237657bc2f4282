# SPDX-License-Identifier: GPL-2.0-or-later
"""A web server on the loopback, and Debian archives for it."""

from __future__ import annotations

import contextlib
import email.utils
import functools
import http.server
import socket
import subprocess
import tempfile
import threading
from pathlib import Path

from ssi.host.build.digest import sum_file


class Quiet(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def send_head(self):
        del self.headers["If-Modified-Since"]  # tests change files within a second
        return super().send_head()


@contextlib.contextmanager
def serving(directory):
    """Yield the URL of `directory`."""
    handler = functools.partial(Quiet, directory=directory)
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def add_linux(archive, version, files):
    """Add a linux-source package whose tree has `files`; return the package."""
    major, minor, point = version.partition("-")[0].split(".")
    name = f"linux-source-{major}.{minor}"
    deb = archive / f"pool/main/l/linux/{name}_{version}_all.deb"
    with tempfile.TemporaryDirectory() as directory:
        top = Path(directory)
        for path in deb.parent, top / name, top / "deb/DEBIAN", top / "deb/usr/src":
            path.mkdir(parents=True, exist_ok=True)
        numbers = f"VERSION = {major}\nPATCHLEVEL = {minor}\nSUBLEVEL = {point}\n"
        for file, text in {"Makefile": numbers, **files}.items():
            (top / name / file).write_text(text)
        control = f"Package: {name}\nVersion: {version}\nArchitecture: all\n"
        (top / "deb/DEBIAN/control").write_text(control)
        subprocess.run(["tar", "-cJf", f"deb/usr/src/{name}.tar.xz", name], cwd=top, check=True)
        subprocess.run(["dpkg-deb", "--nocheck", "-Znone", "-b", top / "deb", deb], check=True)
    return deb


def write_lists(archive, suite, more=""):
    """List all packages of the pool in an unsigned suite; `more` is for its Release file."""
    packages = archive / f"dists/{suite}/main/binary-amd64/Packages"
    packages.parent.mkdir(parents=True, exist_ok=True)
    with packages.open("w") as file:
        for deb in archive.rglob("*.deb"):
            name, version, _ = deb.name.split("_")
            file.write(
                f"Package: {name}\nVersion: {version}\nArchitecture: all\nSHA256: {sum_file(deb)}\n"
                f"Filename: {deb.relative_to(archive)}\nSize: {deb.stat().st_size}\n\n"
            )
    (archive / f"dists/{suite}/Release").write_text(
        f"Suite: {suite}\nDate: {email.utils.formatdate(1e9, usegmt=True)}\n{more}SHA256:\n"
        f" {sum_file(packages)} {packages.stat().st_size} main/binary-amd64/Packages\n"
    )


def exchange(port, data):
    """Send all data to a port of localhost, and an end of file; return all that comes back."""

    def send():
        with contextlib.suppress(OSError):
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)

    with socket.create_connection(("127.0.0.1", port), timeout=60) as client:
        if data:
            threading.Thread(target=send).start()
        return b"".join(iter(lambda: client.recv(1 << 16), b""))
