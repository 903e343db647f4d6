"""Drivers that control a lab's processes through one interface, either locally or in a Docker Compose project."""
