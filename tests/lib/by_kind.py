"""Applies the state machine of a volume operation with the rules of its kind, as the controller does."""

from swarm_agent.data.kinds.table import get_kind


def begin(volume, operation, now):
    return get_kind(operation).begin(volume, operation, now)


def find_error(view, volume, operation, now):
    return get_kind(operation).find_error(view, volume, operation, now)


def is_step_complete(view, volume, operation):
    return get_kind(operation).is_step_complete(view, volume, operation)


def advance(view, volume, operation, now):
    return get_kind(operation).advance(view, volume, operation, now)


def abort(view, volume, operation, error, now):
    return get_kind(operation).abort(view, volume, operation, error, now)
