"""The pages about topics: partitions, settings, and changes of them."""
