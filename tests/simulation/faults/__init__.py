"""What goes wrong in a run: failures, scarce resources, and operators who work on files."""
