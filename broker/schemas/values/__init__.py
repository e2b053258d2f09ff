"""Keys and values with a schema of any type, as JSON and back. The commands, the console and the test API use this."""
