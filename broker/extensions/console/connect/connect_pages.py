"""Kafka Connect as HTML: the list of connectors, one of them, and a new one."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from millstream.broker.extensions.console.connect.connect_clusters import (
    ConnectorView,
    ConnectView,
    KnownSetting,
    NewConnector,
    TaskView,
)
from millstream.broker.extensions.console.connect.connector_settings import settings_text
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    action,
    button,
    deletion,
    fact_list,
    folded,
    form,
    hidden_fields,
    item_page,
    labelled,
    list_page,
    live,
    page,
    problems,
    select,
    table,
    text_field,
)

GOOD_STATES = ("RUNNING",)
BAD_STATES = ("FAILED", "UNASSIGNED", "UNKNOWN")
CONNECTORS_SHOWN = 500


def connect_page(view: ConnectView) -> Html:
    if not view.clusters:
        empty = element(
            "div",
            element("p", "No Kafka Connect is configured. Name one of its workers in the settings of the nodes:"),
            element("pre", "connect.url=http://127.0.0.1:8083"),
            class_="empty",
        )
        return list_page("Connect", empty)
    shown = view.connectors
    if len(shown) > CONNECTORS_SHOWN:
        shown = sorted(shown, key=lambda each: not each.failed)[:CONNECTORS_SHOWN]
    columns = ("Connector", "State", "Tasks", "Type", "Class", *(("Cluster",) if len(view.clusters) > 1 else ()))
    rows = [_row(each, has_cluster=len(view.clusters) > 1) for each in shown]
    results = table(columns, rows, "There are no connectors yet.") if rows or not view.notes else None
    rest = None
    if len(view.connectors) > len(shown):
        rest = element(
            "p",
            f"The first {len(shown)} of {len(view.connectors):,} connectors. Failed ones come first.",
            class_="quiet",
        )
    heading = element("div", element("h1", "Connect"), *_creations(view), class_="heading")
    return page("Connect", heading, live(problems(view.notes), results, rest), section="connect")


def _creations(view: ConnectView) -> Iterable[Html]:
    """Links to the page that creates a connector, one for each Connect cluster."""
    for cluster in view.clusters:
        text = f"Create a connector on {cluster}" if len(view.clusters) > 1 else "Create a connector"
        yield element("a", text, href=address("connect", cluster), class_="button", data_for="changes")


def _row(each: ConnectorView, *, has_cluster: bool) -> Sequence[object]:
    running = sum(task.state == "RUNNING" for task in each.tasks)
    return (
        element("a", each.name, href=address("connect", each.cluster, each.name)),
        _state("FAILED" if each.failed else each.state),
        f"{running} of {len(each.tasks)} running",
        each.kind,
        _short(each.settings.get("connector.class") or ""),
        *((each.cluster,) if has_cluster else ()),
    )


def _state(state: str) -> Html:
    kind = "state good" if state in GOOD_STATES else "state bad" if state in BAD_STATES else "state"
    return element("span", state.lower(), class_=kind)


def connector_page(view: ConnectorView) -> Html:
    path = address("connect", view.cluster, view.name)

    def task_row(task: TaskView) -> Sequence[object]:
        restart = button("Restart", path, action="restart", task=task.id)
        return task.id, _state(task.state), task.worker, _trace(task.trace), restart

    return item_page(
        view.name,
        "Connect",
        live(
            element("div", *_controls(view, path), class_="bar"),
            fact_list(("State", _state(view.state)), ("Type", view.kind), ("Worker", view.worker or NONE)),
            _trace(view.trace),
            element("h2", "Tasks"),
            table(("Task", "State", "Worker", "Error", ""), map(task_row, view.tasks), "It has no tasks."),
        ),
        element("h2", "Settings"),
        element("p", view.secrets_note, class_="quiet"),
        table(("Setting", "Value"), map(_setting_row, view.settings, view.settings.values())),
        *_changes(view, path),
    )


def _setting_row(name: str, value: str | None) -> Sequence[object]:
    return element("code", name), element("span", "null", class_="null") if value is None else value


def _controls(view: ConnectorView, path: str) -> Iterable[Html]:
    if view.state in ("PAUSED", "STOPPED"):
        yield button("Resume", path, action="resume")
    else:
        yield button("Restart with all tasks", path, action="restart")
        yield button("Pause", path, action="pause")
    if view.state != "STOPPED":
        yield button("Stop", path, action="stop")


def _changes(view: ConnectorView, path: str) -> Iterable[Html]:
    text = settings_text({name: value for name, value in view.settings.items() if name != "name"})
    yield action(
        "Change the settings",
        path,
        element("p", "Leave (hidden) as it is to keep a password. The connector restarts.", class_="quiet"),
        *hidden_fields({"action": "settings"}),
        labelled("Settings, one in each line", _settings_field(text)),
        button="Change",
        present={"action": "settings", "settings": text},
    )
    yield deletion("Forget the offsets, and begin again", path, action="forget")
    yield deletion(f"Delete {view.name}", path, action="delete")


def _settings_field(text: str) -> Html:
    return element("textarea", text, name="settings", rows=min(text.count("\n") + 3, 30), required=True)


def creation_page(view: NewConnector) -> Html:
    """The page that creates a connector. The settings of the chosen plugin are explained below the form."""
    plugins = [("", "Choose one"), *((each.name, f"{_short(each.name)} {each.version}") for each in view.plugins)]
    kind = next((each.type for each in view.plugins if each.name == view.chosen), "")
    lines = [f"connector.class={view.chosen}", "tasks.max=1", *(("topics=",) if kind == "sink" else ())]
    own = [each for each in view.settings if each.name not in ("name", "connector.class", "tasks.max", "topics")]
    lines += [f"{each.name}=" for each in own if each.is_required]
    important = [each for each in own if each.is_required or each.is_important]
    columns = ("Setting", "Default", "Meaning")
    explained = join(
        element("h2", f"Settings of {_short(view.chosen)}"),
        table(columns, map(_known_row, important)),
        folded(f"All {len(view.settings)} settings", table(columns, map(_known_row, view.settings))),
    )
    return item_page(
        "Create a connector",
        "Connect",
        element(
            "form",
            labelled("Kind of connector", select("class", plugins, view.chosen)),
            element("button", "Show its settings"),
            class_="bar",
        ),
        form(
            address("connect", view.cluster),
            labelled("Name", text_field("name", placeholder="archive")),
            labelled("Settings: a line for each, or JSON", _settings_field("\n".join(lines))),
            button="Create",
        ),
        explained if view.settings else None,
    )


def _known_row(each: KnownSetting) -> Sequence[object]:
    default = "required" if each.is_required else NONE if each.default is None else each.default or "(empty)"
    return element("code", each.name), default, each.documentation


def _short(name: str) -> str:
    return name.rpartition(".")[2]


def _trace(trace: str) -> Html | None:
    """A stack trace, folded after its first line. That line says what is wrong. The others are for programmers."""
    if not trace:
        return None
    first, _, rest = trace.partition("\n")
    if not rest.strip():
        return element("span", first)
    content = element("pre", trace, tabindex="0")
    return element("details", element("summary", first), content, class_="more trace")
