"""`millstream schemas`: the subjects of any registry that has Confluent's REST API."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated

import msgspec
import typer

from millstream.broker.client.client import Client, parse_addresses
from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.client.registry import LEVELS, RegistryClient, RegistryRefused, quoted
from millstream.broker.client.schema_checks import Conflict, find_conflict, level_of
from millstream.broker.client.schema_files import SCHEMA_TYPES, SchemaRequest, schema_request
from millstream.broker.schemas.subjects import GLOBAL_CONTEXT, qualified, split
from millstream.broker.text.files import read_text_file
from millstream.broker.tools.cli.options import (
    DEFAULT_BOOTSTRAP,
    SCHEMA_REGISTRY_VARIABLE,
    DryRun,
    Json,
    NamesOnly,
    SchemaRegistry,
    Yes,
    did_you_mean,
    with_options,
)
from millstream.broker.tools.cli.output import counted, say, show, show_json, show_result, show_rows
from millstream.broker.tools.cli.records.registry_client import registry_of, registry_of_test

DEFAULT_REGISTRY = "http://127.0.0.1:8081"
MODES = ("readwrite", "readonly", "readonly_override", "import")
# Where Apicurio Registry serves Confluent's API.
APICURIO_PATH = "/ccompat"
_REFERENCE = re.compile(r"([^=]+)=(.+):([0-9]{1,9})")

app = typer.Typer(
    no_args_is_help=True,
    help="List, describe, create, check and delete the schemas of a schema registry.\n\n"
    f"The registry is {DEFAULT_REGISTRY}, unless --schema-registry names another one. That option is required with "
    "another --bootstrap-server. The URL can have USER:PASSWORD@, and https uses the trust store of --command-config.",
)

Subject = Annotated[str, typer.Argument(help="Name of the subject, such as orders-value.")]
AllowNew = Annotated[bool, typer.Option("--allow-new", help="Accept a subject that has no schema yet.")]


def _schema_options(
    file: Annotated[str, typer.Argument(help="File with the schema, or with a registry's request or response.")],
    kind: Annotated[
        str | None,
        typer.Option(
            "--type",
            metavar="|".join(SCHEMA_TYPES),
            help="Type of the schema. Only needed if neither the file's name nor its content tells it.",
        ),
    ] = None,
    reference: Annotated[
        list[str] | None,
        typer.Option(
            "--reference", metavar="NAME=SUBJECT:VERSION", help="A schema that this one refers to. Can be repeated."
        ),
    ] = None,
) -> SchemaRequest:
    kind = kind and _one_of(SCHEMA_TYPES, kind, "--type")
    try:
        request = schema_request(read_text_file(file).replace("\r\n", "\n"), file, kind)
    except ValueError as error:
        raise InvalidArgument(f"{file} {error}") from None
    if "schemaType" not in request:
        raise InvalidArgument(
            f"neither the name nor the content of {file} tells its type: add --type {'|'.join(SCHEMA_TYPES)}"
        )
    if reference:
        request["references"] = [_reference(each) for each in reference]
    return request


@app.command("list")
def list_subjects(
    client: Client, schema_registry: SchemaRegistry = None, names: NamesOnly = False, as_json: Json = False
) -> None:
    """List the subjects.

    \b
    Examples:
      millstream schemas list
      millstream schemas list --schema-registry https://registry:8081
    """
    subjects = sorted(_registry(client, schema_registry).get("/subjects") or ())
    if names and not as_json:
        show(*subjects)
        return
    rows = [{"subject": each} for each in subjects]
    show_rows(rows, columns={"subject": "SUBJECT"}, as_json=as_json, empty="There are no subjects.")


@app.command("describe")
def describe(
    client: Client,
    subject: Subject,
    version: Annotated[int | None, typer.Option("--version", min=1, help="Show this version, not the latest.")] = None,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Show the versions and the compatibility level of a subject, and one of its schemas.

    \b
    Examples:
      millstream schemas describe orders-value
      millstream schemas describe orders-value --version 1 --json | jq -r .schema
    """
    registry, path = _registry(client, schema_registry), f"/subjects/{_quoted(subject)}/versions"
    versions = registry.get(path)
    found = versions and registry.get(f"{path}/{version or 'latest'}")
    if not found:
        raise _not_found(registry, subject, version)
    described = {
        "subject": subject,
        "version": found["version"],
        "id": found["id"],
        "type": found.get("schemaType", "AVRO"),
        "compatibility": level_of(registry, subject),
        "versions": versions,
        "references": found.get("references") or [],
        "schema": found["schema"],
    }
    if as_json:
        show_json(described)
        return
    columns = ("subject", "version", "id", "type", "compatibility", "versions")
    show_rows([described], columns={name: name.upper() for name in columns}, as_json=False)
    show(*("Refers to {name}={subject}:{version}".format_map(each) for each in described["references"]))
    show("", *_indented(found["schema"]).expandtabs().splitlines())


@app.command("create")
@with_options(_schema_options)
def create(
    client: Client,
    subject: Subject,
    request: SchemaRequest,
    dry_run: DryRun = False,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Register a schema as the next version of a subject, unless the subject has it already.

    \b
    Examples:
      millstream schemas create orders-value order.avsc
      millstream schemas create items-value item.json
      millstream schemas create parcels-value parcel.proto --reference address.proto=address:1
    """
    from millstream.broker.operations.subjects import plan_registration
    from millstream.broker.tools.cli.plans import REPORT, show_dry_run

    registry = _registry(client, schema_registry)
    before = registry.get(f"/subjects/{_quoted(subject)}/versions") or ()
    plan = plan_registration(registry.ask, subject, request)
    if dry_run:
        # The registry accepts a version that the subject has, also if that is not compatible with the latest one.
        if not before or registry.ask("POST", f"/subjects/{_quoted(subject)}", request) is None:
            if (mode := _mode_of(registry, subject)) not in (None, "READWRITE"):
                raise ClientError(f"{subject} is in the mode {mode}, so the registry would refuse the schema")
            _require_compatible(registry, subject, request)
        show_dry_run(plan, as_json=as_json)
        return
    try:
        version, schema_id = plan.apply(client, REPORT).done
    except RegistryRefused as error:
        if str(error.code).startswith("409"):
            _require_compatible(registry, subject, request)
        raise
    is_new = version not in before
    place = f"version {version} of {subject}, with the id {schema_id}"
    show_result(
        {"subject": subject, "version": version, "id": schema_id, "created": is_new},
        f"Created {place}." if is_new else f"Nothing was changed: this schema is {place}.",
        as_json=as_json,
    )


def _require_compatible(registry: RegistryClient, subject: str, request: SchemaRequest) -> None:
    if (conflict := find_conflict(registry, subject, request)) is not None:
        sentences = _sentences(registry, subject, request, conflict)
        raise ClientError(" ".join(["nothing was created.", *sentences])) from None


def _mode_of(registry: RegistryClient, subject: str) -> str | None:
    """The mode that applies to a subject. Returns None if the registry has no modes, or hides them from the user."""
    try:
        # A change goes to the subject that an alias points to, but a request for a mode does not.
        if alias := (registry.get(f"/config/{_quoted(subject)}") or {}).get("alias"):
            subject = qualified(alias, subject)
        found: dict[str, str] = registry.get(f"/mode/{_quoted(subject)}?defaultToGlobal=true") or {}
    except RegistryRefused:
        return None
    return found.get("mode")


@app.command("check")
@with_options(_schema_options)
def check(
    client: Client,
    subject: Subject,
    request: SchemaRequest,
    allow_new: AllowNew = False,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Check whether a schema is compatible with a subject, without registering it. If not, the exit code is 1.

    The check also fails if the subject has no schema to compare with, unless you add --allow-new.

    \b
    Examples:
      millstream schemas check orders-value order.avsc
      millstream schemas check refunds-value refund.avsc --allow-new
    """
    registry = _registry(client, schema_registry)
    versions = _versions(registry, subject, allow_new=allow_new)
    conflict = find_conflict(registry, subject, request)
    reasons = [] if conflict is None else _sentences(registry, subject, request, conflict)
    if as_json:
        show_json({"subject": subject, "compatible": conflict is None, "reasons": reasons})
    elif conflict is not None:
        show(*reasons)
    elif versions:
        say(f"The schema is compatible with {subject}.")
    else:
        say(f"There is no subject {subject} yet, so the schema was compared with nothing.")
    if conflict is not None:
        raise ClientError(f"the schema is not compatible with {subject}" if versions else "the schema is not valid")


@app.command("alter")
def alter(
    client: Client,
    subject: Annotated[str | None, typer.Argument(help="Name of the subject. Default: the whole registry.")] = None,
    compatibility: Annotated[
        str | None, typer.Option("--compatibility", metavar="LEVEL", help=f"One of {', '.join(LEVELS)}.")
    ] = None,
    mode: Annotated[str | None, typer.Option("--mode", metavar="MODE", help=f"One of {', '.join(MODES)}.")] = None,
    allow_new: AllowNew = False,
    dry_run: DryRun = False,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Set the compatibility level or the mode of a subject, or of the whole registry.

    \b
    Examples:
      millstream schemas alter orders-value --compatibility full
      millstream schemas alter --mode readonly
    """
    from millstream.broker.operations.subjects import plan_change
    from millstream.broker.tools.cli.plans import REPORT, show_dry_run

    if (compatibility is None) == (mode is None):
        raise typer.BadParameter("give exactly one of --compatibility and --mode")
    name, choices = ("compatibility", LEVELS) if mode is None else ("mode", MODES)
    value = _one_of(choices, compatibility or mode or "", f"--{name}")
    registry = _registry(client, schema_registry)
    if subject is not None:
        _require_name(subject)
        if not _is_context(registry, subject):
            _versions(registry, subject, allow_new=allow_new)
    plan = plan_change(registry.ask, subject, name, value)
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    plan.apply(client, REPORT)
    message = f"The {name} of {subject or 'the registry'} is now {value}."
    show_result({"subject": subject, name: value}, message, as_json=as_json)


@app.command("delete")
def delete(
    client: Client,
    subject: Subject,
    version: Annotated[int | None, typer.Option("--version", min=1, help="Delete only this version.")] = None,
    permanent: Annotated[
        bool, typer.Option("--permanent", help="Also remove the ids, so that records may become unreadable.")
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Delete a subject, or one of its versions.

    At a terminal, it asks first. Consumers can still get the schemas by their ids, except after --permanent, for which
    a script needs --yes. So does every deletion in Apicurio Registry, whose older releases keep nothing.

    \b
    Examples:
      millstream schemas delete orders-value --version 2
      millstream schemas delete orders-value --permanent --yes
    """
    from millstream.broker.operations.subjects import NoSuchSubject, plan_deletion
    from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run

    registry = _registry(client, schema_registry)
    _require_name(subject)
    keeps_ids = APICURIO_PATH not in (schema_registry or "")
    plan = plan_deletion(registry.ask, subject, version, is_permanent=permanent, keeps_ids=keeps_ids)
    if dry_run:
        if plan.versions == []:
            raise _not_found(registry, subject, version)
        if (mode := _mode_of(registry, subject)) in ("READONLY", "READONLY_OVERRIDE"):
            raise ClientError(f"{subject} is in the mode {mode}, so the registry would refuse the deletion")
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes)
    try:
        versions, permanent = plan.apply(client, REPORT).done
    except NoSuchSubject:
        raise _not_found(registry, subject, version) from None
    what = f"version {version}" if version else counted(len(versions), "version")
    message = f"Deleted {what} of {subject}{' permanently' if permanent else ''}."
    show_result({"subject": subject, "versions": versions, "permanent": permanent}, message, as_json=as_json)


def _registry(client: Client, url: str | None) -> RegistryClient:
    """The default registry belongs to the default broker. A command for another cluster must not change it."""
    url = url or registry_of_test(client)
    if not url and list(client.bootstrap.addresses) != parse_addresses(DEFAULT_BOOTSTRAP):
        advice = f"add --schema-registry URL, or set {SCHEMA_REGISTRY_VARIABLE}"
        raise InvalidArgument(f"the address of this cluster's schema registry is not known: {advice}")
    return registry_of(client, url or DEFAULT_REGISTRY)


def _versions(registry: RegistryClient, subject: str, *, allow_new: bool) -> list[int]:
    """A registry accepts checks and settings for any name, so a wrong subject would go unnoticed."""
    versions: list[int] = registry.get(f"/subjects/{_quoted(subject)}/versions") or []
    if not versions and not allow_new:
        reason = str(_not_found(registry, subject))
        end = "" if reason.endswith("?") else "."
        raise ClientError(f"{reason}{end} If it is new, add --allow-new")
    return versions


def _sentences(registry: RegistryClient, subject: str, request: SchemaRequest, conflict: Conflict) -> list[str]:
    # Imported late: it loads the parsers of schemas.
    from millstream.broker.schemas.refusals import explained

    return [f"{each[:1].upper()}{each[1:].rstrip('.')}." for each in explained(registry, subject, request, conflict)]


def _is_context(registry: RegistryClient, subject: str) -> bool:
    """Whether `subject` names a whole context that exists, such as `:.staging:`."""
    context, name = split(subject)
    return not name and context in (GLOBAL_CONTEXT, *(registry.get("/contexts") or ()))


def _quoted(subject: str) -> str:
    _require_name(subject)
    return quoted(subject)


def _require_name(subject: str) -> None:
    if not subject.strip():
        raise InvalidArgument("the name of the subject is empty")


def _one_of(choices: Sequence[str], word: str, option: str) -> str:
    """The word in capitals, as a registry has it."""
    if word.lower() not in choices:
        raise typer.BadParameter(f"{word!r} is not one of {', '.join(choices)}", param_hint=option)
    return word.upper()


def _reference(text: str) -> dict[str, str | int]:
    found = _REFERENCE.fullmatch(text)
    if found is None:
        raise typer.BadParameter(f"{text!r} must have the form NAME=SUBJECT:VERSION", param_hint="--reference")
    return {"name": found[1], "subject": found[2], "version": int(found[3])}


def _indented(schema: str) -> str:
    """Registries store Avro and JSON Schema in one line. Protobuf stays as it is."""
    with suppress(msgspec.DecodeError, RecursionError):
        return msgspec.json.format(schema, indent=2)
    return schema


def _not_found(registry: RegistryClient, subject: str, version: int | None = None) -> ClientError:
    subjects = registry.get("/subjects") or ()
    if version and subject in subjects:
        return ClientError(f"subject {subject} has no version {version}")
    question = did_you_mean(subject, subjects)
    return ClientError(f"the schema registry at {registry.address} has no subject {subject}{question}")
