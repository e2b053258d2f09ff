"""`millstream mirrors`: copy topics from another cluster, watch the mirrored topics, and make them ordinary."""

from __future__ import annotations

from typing import Annotated, NoReturn

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import Outcome, describe_mirror
from millstream.broker.text.topic_names import name_partitions
from millstream.broker.tools.cli.mirrors.create import alter, create
from millstream.broker.tools.cli.mirrors.options import Name, Topics, end_with_differences
from millstream.broker.tools.cli.mirrors.promote import compare_with_source, copy_late, failover, promote, sync
from millstream.broker.tools.cli.mirrors.sites import remove_site
from millstream.broker.tools.cli.mirrors.status import list_all, status
from millstream.broker.tools.cli.mirrors.unsent import accept_loss, skip
from millstream.broker.tools.cli.mirrors.verify import verify
from millstream.broker.tools.cli.options import DryRun, Yes
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, say
from millstream.broker.wire.mirror_commands import ChangeTopics

app = typer.Typer(
    cls=KafkaGroup,
    no_args_is_help=True,
    help="Copy topics from another cluster at equal offsets, and move to the copy.",
)
app.command("create", cls=KafkaCommand)(create)
app.command("alter", cls=KafkaCommand)(alter)
app.command("list", cls=KafkaCommand)(list_all)
app.command("status", cls=KafkaCommand)(status)


@app.command("pause", cls=KafkaCommand)
def pause(client: Client, name: Name, topics: Topics = ".*") -> None:
    """Stop copying until `resume`. The copies stay readable."""
    outcome = _change(client, ChangeTopics(name, "pause", topics), "Paused")
    # Topics in the other states that refuse a pause copy nothing.
    if copying := [refusal for refusal in outcome.refusals if "LOG_TRUNCATION" in refusal.partition(":")[2]]:
        _fail(outcome, f"{counted(len(copying), 'topic')} will go on copying after the comparison. Pause again then")


@app.command("resume", cls=KafkaCommand)
def resume(
    client: Client,
    name: Name,
    topics: Topics = ".*",
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Delete the restored records that the source no longer has.")
    ] = False,
) -> None:
    """Continue to copy after `pause`, or after a restore."""
    from millstream.broker.text.patterns import name_matcher

    outcome = _change(client, ChangeTopics(name, "resume", topics, accept_loss=accept_loss), "Resumed")
    matches = name_matcher(topics)
    failed = [
        f"{topic.name}-{each.partition}"
        for topic in describe_mirror(client, name).topics
        for each in topic.partitions
        if each.state == "FAILED" and matches(topic.name)
    ]
    if failed:
        _fail(
            outcome, f"failed copies do not resume: {name_partitions(failed)}. See `millstream mirrors status {name}`"
        )


@app.command("recover", cls=KafkaCommand)
def recover(client: Client, name: Name, topics: Topics = ".*", dry_run: DryRun = False, yes: Yes = False) -> None:
    """Continue with copies that have failed. Their records that the source lacks are named, and then deleted.

    At a terminal, the command asks first.
    """
    from millstream.broker.operations.mirrors import plan_change
    from millstream.broker.tools.cli.plans import obtain_consent

    command = ChangeTopics(name, "recover", topics)
    obtain_consent(plan_change(client, command), yes=yes or dry_run)
    if dry_run:
        say("This was a dry run, so nothing has changed.")
    else:
        _change(client, command, "Recovering")


def _change(client: Client, command: ChangeTopics, done: str) -> Outcome:
    from millstream.broker.operations.mirrors import MirrorChange
    from millstream.broker.tools.cli.plans import REPORT

    outcome = MirrorChange(command=command).apply(client, REPORT).done
    for refusal in outcome.refusals:
        say(f"Unchanged: {refusal}")
    say(f"{done} {counted(len(outcome.topics), 'topic')}.")
    return outcome


def _fail(outcome: Outcome, message: str) -> NoReturn:
    """Exit with 3 if the command has worked for some topics, and otherwise with 1."""
    if outcome.topics:
        end_with_differences(message)
    raise ClientError(message)


app.command("sync", cls=KafkaCommand)(sync)
app.command("promote", cls=KafkaCommand)(promote)
app.command("failover", cls=KafkaCommand)(failover)
app.command("verify", cls=KafkaCommand)(verify)
app.command("copy-late", cls=KafkaCommand)(copy_late)
app.command("skip", cls=KafkaCommand)(skip)
app.command("accept-loss", cls=KafkaCommand)(accept_loss)
app.command("remove-site", cls=KafkaCommand)(remove_site)


@app.command("delete", cls=KafkaCommand)
def delete(client: Client, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Delete a mirror. Its copies must be promoted first. No topic is deleted.

    At a terminal, the command asks first if an outgoing mirror has records that it has not sent.
    """
    from millstream.broker.operations.mirrors import plan_deletion
    from millstream.broker.tools.cli.plans import REPORT, obtain_consent

    late = compare_with_source(client, name, is_brief=True).refusals
    plan = plan_deletion(client, name)
    obtain_consent(plan, yes=yes or dry_run)
    if dry_run:
        say(f"This would delete {name}, and keep {counted(len(plan.topics), 'topic')} with all records.", *late)
        return
    outcome = plan.apply(client, REPORT).done
    say(f"Deleted {name}, and kept {counted(len(outcome.topics), 'topic')} with all records.")
    say(*[message for message in outcome.messages if message not in plan.losses], *late)
