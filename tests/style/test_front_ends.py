"""Front ends change a cluster only through `broker/operations/`, so that each rule has one home."""

import ast

from style.source_files import product_files

FRONT_ENDS = (
    "broker/tools/cli/",
    "broker/tools/testing/",
    "broker/extensions/console/",
    "broker/extensions/setup/",
    "broker/setup/",
)
# The requests that change something, and the functions of `broker/client/` that send them.
CHANGES = {
    "topics and settings": """CreateTopicsRequest CreatePartitionsRequest DeleteTopicsRequest
        IncrementalAlterConfigsRequest create_topic create_topics add_partitions delete_topic delete_topics
        alter_configs alter_many_configs""",
    "records": """ProduceRequest DeleteRecordsRequest produce_request delete_records_request delete_records Producer
        ResumableProducer""",
    "groups": """OffsetCommitRequest OffsetDeleteRequest DeleteGroupsRequest AlterShareGroupOffsetsRequest
        DeleteShareGroupOffsetsRequest remove_members delete_group delete_offsets commit_offsets commit_each
        set_start_offsets forget_topics""",
    "moves": """AlterPartitionReassignmentsRequest ElectLeadersRequest UnregisterBrokerRequest reassign elect_leaders
        unregister_broker""",
    "access": """CreateAclsRequest DeleteAclsRequest AlterClientQuotasRequest AlterUserScramCredentialsRequest
        create_acls delete_acls alter_quotas alter_user""",
    "transactions": "InitProducerIdRequest WriteTxnMarkersRequest fence_producer write_abort_marker",
}


def test_front_ends_send_no_request_that_changes_something():
    # The console's gateway only checks the requests of others.
    files = [file for file in product_files() if file.name.startswith(FRONT_ENDS) and "/gateway/" not in file.name]
    imported = {file.name: imported_names(file) for file in files}

    for area, names in CHANGES.items():
        found = {file for file in imported if imported[file].intersection(names.split())}
        assert not found, area


def imported_names(file):
    return {
        each.name
        for node in ast.walk(file.tree)
        if isinstance(node, ast.ImportFrom)
        and node.module.startswith(("millstream.protocol", "millstream.broker.client"))
        for each in node.names
    }
