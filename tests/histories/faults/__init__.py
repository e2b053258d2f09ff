"""What happens to the nodes and to requests. Each module has one `Feature`, which a seed may choose."""
