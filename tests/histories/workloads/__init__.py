"""What the clients do. Each module has one `Feature`, which a seed may choose."""
