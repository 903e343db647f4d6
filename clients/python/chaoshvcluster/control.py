"""A control that starts a lab before an experiment and stops it afterwards."""

from typing import Any

from chaoslib.exceptions import InterruptExecution
from chaoslib.types import Experiment

from hvcluster_client import Lab, LabError

from .labs import started


def before_experiment_control(context: Experiment, **arguments: Any) -> None:
    """Start the lab that the experiment's activities use.

    Args:
        **arguments: The arguments of `Lab.up`.

    Raises:
        InterruptExecution: The lab did not start, or an argument is unknown. The toolkit would ignore any other error,
            and the experiment would then run against the lab at the default address.

    Example::

        controls:
          - name: start a lab
            provider:
              type: python
              module: chaoshvcluster.control
              arguments: {nodes: 1, vms: [web], witness: null}
    """
    try:
        started.append(Lab.up(**arguments))
    except (LabError, TypeError) as error:
        raise InterruptExecution(f"the lab failed to start: {error}") from None


def after_experiment_control(context: Experiment, **arguments: Any) -> None:
    """Stop the lab."""
    while started:
        started.pop().close()
