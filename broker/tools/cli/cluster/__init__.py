"""`millstream cluster`, and the local cluster that it runs. Read `cluster.py` and `local_cluster.py` first."""
