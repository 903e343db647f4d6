"""Runs the guest of a real VM in QEMU."""
