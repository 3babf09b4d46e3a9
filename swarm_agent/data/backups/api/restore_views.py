"""The plan of a restore, as the API shows it."""

from __future__ import annotations

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.data.api.volume_views import VolumeBackupView
from swarm_agent.data.backups.restore.plans import Presence, RestoreRemark

PLAN = "plan-restore"  # as the operation of a command


class PlannedVolumeView(ApiAnswer, frozen=True, kw_only=True):
    """``Present``: the data that is replaced, on ``Host``. ``BackupOf``: the name of the backup's repository.

    ``Backup`` is null for a kept copy. ``SavedAt``: the time of a backup or snapshot.
    ``KeptAt``: when any other copy was set aside. Its data can be much older.
    """

    name: str
    present: Presence
    host: str
    backup: VolumeBackupView | None = None
    backup_of: str = ""
    saved_at: str | None = None
    kept_at: str | None = None


class RestorePlanView(ApiAnswer, frozen=True, kw_only=True):
    """The ``Volumes`` that are restored together on ``Node``, or else the ``Refusal`` of ``OnlyLost``.

    ``BackupProblem``: why no backup was found. The restore can start anyway, because its own node may reach
    a repository that the listing did not.
    ``Split``: a warning if the rest of the volume's group stays as it is, unless other requests restore it.
    """

    volumes: list[PlannedVolumeView] = []
    node: str = ""
    warnings: list[RestoreRemark] = []
    refusal: RestoreRemark | None = None
    backup_problem: RestoreRemark | None = None
    split: RestoreRemark | None = None
