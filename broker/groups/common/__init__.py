"""What consumer, share and streams groups have in common: the coordinator assigns their partitions or tasks.

group.py            the state of a group, and the removal of members that leave or do not respond
member.py           the state of a member
assignment.py       the target assignment: the partitions or tasks that each member should have
reconciliation.py   how a member of a consumer or streams group reaches its target assignment, step by step
member_epochs.py    refuses requests of a member that has missed a new assignment
records.py          the records in `__consumer_offsets`, each of which stores one part of a group
"""
