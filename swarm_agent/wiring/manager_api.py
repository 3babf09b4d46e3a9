"""What the features add to the API of a manager. Workers do not import this module."""

from __future__ import annotations

from swarm_agent.access.api import commands as access
from swarm_agent.authorization.authorizer import AUTHORIZER
from swarm_agent.core.api.drafts import serving
from swarm_agent.core.api.extensions import ManagerApi
from swarm_agent.data.api import commands as data
from swarm_agent.data.backups.api import commands as backups
from swarm_agent.data.findings.volumes import format_task_warning
from swarm_agent.data.operations import other_stacks
from swarm_agent.diagnostics.api import commands as diagnostics
from swarm_agent.https.api import commands as https
from swarm_agent.images.api import commands as images
from swarm_agent.stacks.api import commands as stacks
from swarm_agent.wiring.admission import ADMISSION

MANAGER_API = ManagerApi(
    commands={
        **stacks.COMMANDS,
        **data.COMMANDS,
        **backups.COMMANDS,
        **https.COMMANDS,
        **images.COMMANDS,
        **access.build_commands(other_stacks.list_violations),
        **diagnostics.COMMANDS,
    },
    admission=ADMISSION,
    questions={**data.QUESTIONS, **diagnostics.QUESTIONS},
    serve_draft=serving.serve,
    task_warnings=(format_task_warning,),
    authorizer=AUTHORIZER,
)
