"""The console: pages for people who want to see what is in the cluster. Imported for the first visit."""
