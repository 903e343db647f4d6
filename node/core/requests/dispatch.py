"""Passes an operation to its handler, for a request or a rehearsal."""

from model.errors import Failure
from model.operations import Operation
from model.operations.cluster import no_cluster
from node.core.interface.requests import Outcome

from .catalogs import require_usable_catalogs
from .decision import Cluster, Decision, ProbeWitness, decide
from .names import resolved


def decision_on(operation: Operation, cluster: Cluster) -> Decision | ProbeWitness:
    """Check an operation, resolve its names, and return its handler's decision."""
    database = cluster.database
    try:
        operation.check()
        if not (database.record.exists or operation.SPEC.on_bare_hosts):
            raise no_cluster()
        decision = decide(resolved(operation, database), cluster)
        if isinstance(decision, Decision):
            require_usable_catalogs(database, decision.commands)
    except Failure as error:
        return Decision(outcome_of(error))
    return decision


def outcome_of(error: Failure) -> Outcome:
    """Return the reply for a Failure."""
    return Outcome(False, error.reported_code, str(error), error.remedy, error.notes, error.subject)
