"""The states of a guest."""

from enum import Enum


class VmState(Enum):
    """A guest's state. The value is shown to users."""

    OFF = "The VM has not been powered on."
    OPENING = "Opening the disks."
    IDLE = "The VM stays off, and its disks are open."
    BOOTING = "Starting the guest."
    ONLINE = "Serving clients."
    STOPPING = "Finishing accepted appends."
    SAVING = "Saving memory to disk."
    STOPPED = "The VM has stopped."
