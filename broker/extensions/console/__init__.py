"""The console: pages for people who want to see what is in the cluster. Imported for the first visit.

Read `console.py` first, then `pages.py` and `actions.py`. Pages reach the cluster only through `gateway/`.
"""
