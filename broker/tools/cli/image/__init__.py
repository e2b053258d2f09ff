"""What `millstream serve` does differently in the Docker image. Read `defaults.py` first."""
