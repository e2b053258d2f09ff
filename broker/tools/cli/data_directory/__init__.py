"""Commands that work on the files of a node: `backup`, `restore`, `recover`, `storage` and `log`."""
