"""Starts the broker in the Docker image: `python -m millstream.broker.tools.cli.image [ARGUMENTS OF serve]`.

It adds what the start scripts of other Kafka images do: settings from those images' variables (image_environment.py),
and the id and SCRAM users of a new cluster. It also opens the console to the outside of the container, if that gives
nobody more rights than the Kafka port does.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence

from millstream.broker.config import ConfigError, clients_need_login, load_config
from millstream.broker.config.image_environment import cluster_id_of, settings_of_image, without_own_variables
from millstream.broker.config.properties import read_properties_file, unescape_variable
from millstream.broker.config.startup_sources import settings_from_arguments, variables_by_key
from millstream.broker.tools.cli.app import USAGE_ERROR, run
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.serve import IMAGE_VARIABLE, ServeOptions, parse_simple_arguments

ADMIN_HOST, REMOTE_CONSOLE = "admin.host", "admin.console.remote.enable"


def main(arguments: Sequence[str]) -> int:
    options = parse_simple_arguments(arguments)
    try:
        settings = {} if options is None else image_settings(options, os.environ)
    except ConfigError as error:
        say(f"millstream: {error}")
        return USAGE_ERROR
    for variable in os.environ.keys() - without_own_variables(os.environ).keys():
        del os.environ[variable]
    os.environ[IMAGE_VARIABLE] = "true"
    # Pass the settings as arguments, because `serve` reads a backslash in an environment variable as an escape.
    # This is a call within the process, so `ps` does not show them.
    return run(["serve", *(f"--set={key}={value}" for key, value in settings.items()), *arguments])


def image_settings(options: ServeOptions, environ: Mapping[str, str]) -> dict[str, str]:
    """The settings that `serve` needs in addition to its file, environment and arguments. Raises ConfigError."""
    remaining = without_own_variables(environ)
    variables, _ = variables_by_key(remaining)
    configured = read_properties_file(options.config, []) if options.config else {}
    configured |= {key: unescape_variable(remaining[variable]) for key, variable in variables.items()}
    configured |= settings_from_arguments(options.settings, [])
    image = settings_of_image(environ, configured)
    texts = [f"{key}={value}" for key, value in image.settings.items()]
    config = load_config(config_file=options.config, environ=remaining, settings=[*texts, *options.settings])
    _prepare_cluster(options.data or config.data_directory, cluster_id_of(environ), image.scram_users)
    # Without logins, an open console adds no rights: any client can already read and write everything.
    is_open = not clients_need_login(config.authorizer_class_name, config.listeners)
    is_public = any(listener.is_wildcard for listener in config.listeners)
    if is_open and is_public and not {ADMIN_HOST, REMOTE_CONSOLE} & configured.keys():
        return {**image.settings, ADMIN_HOST: "0.0.0.0", REMOTE_CONSOLE: "true"}
    return image.settings


def _prepare_cluster(directory: str, cluster_id: str, passwords: Mapping[str, str]) -> None:
    if not (cluster_id or passwords):
        return
    from millstream.broker.cluster import was_used, write_first_cluster_id, write_first_users
    from millstream.broker.security import SCRAM_MECHANISMS
    from millstream.wal import OsFilesystem

    if was_used(directory):
        return  # the cluster exists already: keep its id and its current users
    if cluster_id:
        write_first_cluster_id(OsFilesystem(), directory, cluster_id)
    if passwords:
        write_first_users(OsFilesystem(), directory, passwords, list(SCRAM_MECHANISMS))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
