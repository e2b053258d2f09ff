"""Makes this Python resemble that of macOS. Python imports this module when it starts."""

import ctypes
import errno
import fcntl
import importlib
import json
import os
import posix
import resource
import sys
from types import ModuleType

F_FULLFSYNC = 51
OPEN_MAX = 10_240
BOOT_SESSION = b"0F5D3C1A-7B42-4E96-A8D0-52C9E1B6F374\0"

system_fcntl, system_stat, system_setrlimit = fcntl.fcntl, os.stat, resource.setrlimit


def refuse_proc(event, arguments):
    if event in ("open", "os.listdir") and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


def stat(path, *arguments, **options):
    refuse_proc("open", (path,))
    return system_stat(path, *arguments, **options)


def control_file(fd, command, *arguments):
    return os.fsync(fd) if command == F_FULLFSYNC else system_fcntl(fd, command, *arguments)


def setrlimit(kind, limits):
    if kind == resource.RLIMIT_NOFILE and not 0 <= limits[0] <= OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")
    system_setrlimit(kind, limits)


@ctypes.CFUNCTYPE(
    ctypes.c_int, ctypes.c_char_p, ctypes.c_void_p, ctypes.POINTER(ctypes.c_size_t), ctypes.c_void_p, ctypes.c_size_t
)
def sysctlbyname(name, value, size, new_value, new_size):
    if name != b"kern.bootsessionuuid" or size[0] < len(BOOT_SESSION):
        return -1
    ctypes.memmove(value, BOOT_SESSION, len(BOOT_SESSION))
    size[0] = len(BOOT_SESSION)
    return 0


ctypes.CDLL.sysctlbyname = sysctlbyname
sys.addaudithook(refuse_proc)
os.stat = stat
fcntl.fcntl, fcntl.F_FULLFSYNC = control_file, F_FULLFSYNC
resource.setrlimit = setrlimit
for module, names in json.loads(os.environ["MACOS_MISSING_NAMES"]).items():
    for each in (importlib.import_module(module), *((posix,) if module == "os" else ())):
        for name in names:
            vars(each).pop(name, None)
if hasattr(os, "process_cpu_count"):  # that of Linux calls sched_getaffinity
    os.process_cpu_count = os.cpu_count
# urllib.request asks it for the proxies of the system settings.
proxies = sys.modules["_scproxy"] = ModuleType("_scproxy")
proxies._get_proxy_settings, proxies._get_proxies = dict, dict
sys.platform = "darwin"
