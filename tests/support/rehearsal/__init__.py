"""A cluster with every kind of state, for rehearsals of the operations pages. Begin with site.py."""
