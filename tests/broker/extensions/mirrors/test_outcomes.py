"""Exit codes of mirror commands do not depend on the wording of messages."""

import pytest

from millstream.broker.client.mirrors import ChangeTopics, CreateMirror, Outcome, SyncMirror, is_partial


@pytest.mark.parametrize("command", [CreateMirror, SyncMirror, ChangeTopics])
def test_texts_decide_only_when_the_node_is_too_old_to_say(command):
    texts = {"messages": ["Not copied: schemas all: no registry."], "refusals": ["orders: it exists"]}

    assert is_partial(command, Outcome(is_partial=True))
    assert not is_partial(command, Outcome(is_partial=False, **texts))
    assert is_partial(command, Outcome(**texts))
    assert not is_partial(command, Outcome())
