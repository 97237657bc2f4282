# SPDX-License-Identifier: GPL-2.0-or-later
"""All nodes of a running cluster boot from the images of its start."""

import shutil

from support.clusters import started


def test_a_cluster_keeps_its_images(ssi):
    kernel, ramdisk = (ssi.person.home / name for name in ("own-kernel", "own-ramdisk"))
    shutil.copy(ssi.images.kernel, kernel)
    shutil.copy(ssi.images.ramdisk, ramdisk)
    with started(ssi, 1, "-k", str(kernel), "-i", str(ramdisk)) as cluster:
        with ramdisk.open("ab") as file:
            file.write(bytes(512))
        assert "another version" in ssi.try_("add", str(cluster.number), "2").err
        shutil.copy(ssi.images.ramdisk, ramdisk)
        for image in kernel, ramdisk:  # as a build does
            image.unlink()
            image.write_text("another version")
        ssi("add", str(cluster.number), "2")
        assert cluster.run(1, "onnode", "2", "hostname") == "node2\n"
