"""The codes that decisions read instead of sentences. They are stored and sent, so no value ever changes.

Records hold them as plain strings, because a newer node may report one that this release does not know.
"""

from __future__ import annotations

from enum import StrEnum

from swarm_agent.core.objects.base import Part


class Cause(StrEnum):
    # of a task's status message
    CONSTRAINT = "constraint"  # its node changed; counts against neither the revision nor the node
    NODE_FAULT = "node_fault"  # a condition of its node ended it; no failure of the revision
    NODE_UNFIT = "node_unfit"  # its node rejected it for a lasting reason, so other nodes are preferred
    NOT_LISTENING = "not_listening"  # it accepts no connections for its route yet; also of an update
    DATABASE_STARTING = "database_starting"  # it has no health check, and its server does not listen yet
    STILL_UNHEALTHY = "still_unhealthy"  # it is unhealthy, but within its start timeout
    FINISHED = "finished"  # it exited with 0, and nothing had asked it to stop
    INIT_CONTAINER = "init_container"  # it waits for its init container to exit
    PULL_STALLED = "pull_stalled"
    REQUEST_REFUSED = "request_refused"  # it responded with 4xx where the previous task gave 2xx
    FILES_HIDDEN = "files_hidden"  # a kept volume hides files of its image
    JOB_TIMEOUT = "job_timeout"  # the run of its job exceeded the time limit
    # of a task's error
    CHECK_FAILED = "check_failed"  # its last health check
    UNHEALTHY = "unhealthy"  # it was stopped for that
    START_TIMEOUT = "start_timeout"  # it was not healthy within the time that its label allows
    OUT_OF_MEMORY = "out_of_memory"
    LEASE_EXPIRED = "lease_expired"  # its node had no leader for too long, and killed it
    PATH_MISSING = "path_missing"  # a host path does not exist, or its disk is not mounted
    # of the reason why a task has no node
    VOLUME_HELD = "volume_held"
    # of an update that was paused or rolled back
    REQUESTED = "requested"  # a user paused it
    TASK_ENDED = "task_ended"
    NO_NODE = "no_node"
    NO_PROGRESS = "no_progress"
    ROUTE_ERRORS = "route_errors"  # its tasks fail the requests that the previous ones served
    DEPENDENCY = "dependency"  # a job that it waits for failed or took too long
    LEAVES_DATA = "leaves_data"  # the new revision would leave data behind; also of an API error
    # of a failed release, besides those of an update
    READY_PATH = "ready_path"  # its tasks listen, but fail the request that checks them
    # of a node that is down
    HEARTBEAT_FAILURE = "heartbeat_failure"
    # of a refused attachment or an API error
    NO_FREE_ADDRESS = "no_free_address"
    ADDRESS_IN_USE = "address_in_use"
    BACKUP_RUNNING = "backup_running"
    WORK_IN_PROGRESS = "work_in_progress"  # the change would interrupt a migration or an upgrade of data
    NO_LEADER = "no_leader"  # or a node has yet to connect to the new one
    OUT_OF_SEQUENCE = "out_of_sequence"
    UNKNOWN_ROUTE = "unknown_route"
    OUTCOME_UNKNOWN = "outcome_unknown"  # the leader was lost after it had received the write
    JOIN_CONTINUES = "join_continues"  # in the background, after the request has timed out
    KEY_REUSED = "key_reused"  # an idempotency key, for a different request
    KEY_EXPIRED = "key_expired"
    DRAFT_LOST = "draft_lost"
    DRAFT_OUTDATED = "draft_outdated"  # another write came first, so the draft was not committed
    RESPONSE_LOST = "response_lost"  # the write was applied
    # of a refused change or a warning, besides the reasons of a ``Conflict``
    IN_USE = "in_use"  # another object has the port or route, or uses what is to be removed
    SECOND_WRITER = "second_writer"  # two tasks would write to the same data
    EMPTY_START = "empty_start"  # a new service would start without the data of the one that it replaces
    DELETES_DATA = "deletes_data"
    MAY_BE_WRITING = "may_be_writing"  # a task on a node that is down may still use the data
    NO_TOOL = "no_tool"  # a node lacks a program for volumes, which the playbook can install
    NO_REPOSITORY = "no_repository"  # the storage has confirmed that a volume has no backups
    OPENS_PORT = "opens_port"  # a private port becomes public
    # of a refused change that has no closer cause
    INVALID = "invalid"
    NOT_POSSIBLE = "not_possible"  # in the swarm's present state
    NOT_FOUND = "not_found"
    EXISTS = "exists"
    DENIED = "denied"
    UNSUPPORTED = "unsupported"
    # only of a warning
    NO_EFFECT = "no_effect"  # the swarm or an engine ignores a setting
    PORT_CLOSED = "port_closed"  # by a host's firewall
    ROUTE = "route"
    VOLUME = "volume"
    VOLUME_LEFT = "volume_left"  # no service mounts it any more
    STANDBYS = "standbys"
    POLICY = "policy"
    NOTE = "note"  # any other


class UpdateCause(Part, frozen=True, kw_only=True):
    """Why an update was paused or rolled back."""

    code: str = ""
    task_id: str = ""  # the task that stopped it
    detail: str = ""  # for display; empty if a user paused it or a task ended
    route: str = ""  # the URL whose requests fail
