"""The static description of a cluster: its definition, properties, votes, resources and policies."""
