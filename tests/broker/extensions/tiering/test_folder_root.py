"""A store whose folder was unmounted fails. The next mount would hide its uploads."""

import asyncio
import shutil
import subprocess
import sys

import pytest

from millstream.broker.extensions.tiering.folder_store import FolderStore
from millstream.broker.extensions.tiering.object_store import ObjectStoreError, one_part

TOPIC = "ab" * 16
KEY = f"{TOPIC}/0/segment.log"


@pytest.fixture
def mount(tmp_path):
    return tmp_path / "mount"


def unmount(mount):
    mount.rename(mount.with_name("server"))
    mount.mkdir()


def mount_again(mount):
    mount.rename(mount.with_name("hidden"))
    mount.with_name("server").rename(mount)


def put(store):
    asyncio.run(store.put(KEY, one_part(b"records")))


@pytest.mark.parametrize("folder", ["", "records"])
@pytest.mark.parametrize("has_objects", [False, True])
def test_every_call_fails_until_the_folder_is_mounted_again(mount, folder, has_objects):
    store = FolderStore(str(mount / folder))
    if has_objects:
        put(store)
    unmount(mount)
    (mount / ".keep").touch()

    reads = store.head(KEY), store.get_range(KEY, 0, 1), store.list(TOPIC)
    for call in (*reads, store.put(KEY, one_part(b"records")), store.delete([KEY])):
        with pytest.raises(ObjectStoreError, match="Mount it again"):
            asyncio.run(call)
    assert list(mount.iterdir()) == [mount / ".keep"]

    mount_again(mount)
    put(store)
    assert (mount / folder / KEY).exists()


def test_upload_fails_when_the_folder_is_unmounted_meanwhile(mount):
    async def parts():
        yield b"records"
        unmount(mount)

    with pytest.raises(ObjectStoreError, match="Mount it again"):
        asyncio.run(FolderStore(str(mount)).put(KEY, parts()))


def test_mount_point_of_the_start_is_refused_once_the_store_was_seen(mount):
    put(FolderStore(str(mount)))
    unmount(mount)
    store = FolderStore(str(mount))
    mount_again(mount)
    assert asyncio.run(store.head(KEY))

    mount.rename(mount.with_name("server"))
    mount.with_name("hidden").rename(mount)

    with pytest.raises(ObjectStoreError, match="Mount it again"):
        put(store)


def test_folder_whose_objects_were_removed_is_still_the_store(mount):
    store = FolderStore(str(mount))
    put(store)
    shutil.rmtree(mount / TOPIC)

    put(store)

    assert (mount / KEY).exists()


WITH_REAL_MOUNTS = """
import subprocess, sys
from millstream.broker.extensions.tiering.folder_root import FolderRoot

root = FolderRoot(sys.argv[1])
for command in ("mount -t tmpfs none", "umount", "mount -t tmpfs none"):
    subprocess.run([*command.split(), sys.argv[1]], check=True)
    try:
        root.require_mounted()
        print("accepted")
    except Exception as error:
        print(type(error).__name__)
"""


@pytest.mark.exhaustive
def test_empty_mount_is_accepted_but_not_the_former_uploads_under_it(mount):
    (mount / TOPIC).mkdir(parents=True)
    separate = ["unshare", "--map-root-user", "--mount"]
    if not shutil.which("unshare") or subprocess.run([*separate, "mount", "-t", "tmpfs", "none", mount]).returncode:
        pytest.skip("needs `unshare --map-root-user --mount`")

    said = subprocess.check_output([*separate, sys.executable, "-c", WITH_REAL_MOUNTS, mount], text=True)

    assert said.split() == ["accepted", "ObjectStoreError", "accepted"]
