"""A cluster that has everything, and a model of it, for rehearsals of the operations pages."""
