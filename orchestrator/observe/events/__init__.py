"""Read, follow and format the facts that the nodes record."""
