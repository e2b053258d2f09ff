"""What brokers run on: the world with its time, the network, disks and processes. Read `world.py` first."""
