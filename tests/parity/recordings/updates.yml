update:
  200: {Warnings: null}
completed:
  UpdateStatus: {State: completed, StartedAt: <time>, CompletedAt: <time>, Message: update completed}
  has previous: true
  Tasks:
  - Status:
      Timestamp: <time>
      State: shutdown
      Message: shutdown
      ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
      PortStatus: {}
    DesiredState: shutdown
    Slot: 1
  - Status:
      Timestamp: <time>
      State: running
      Message: started
      ContainerStatus: {ContainerID: <id>, PID: <int>, ExitCode: 0}
      PortStatus: {}
    DesiredState: running
    Slot: 1
roll back:
  200: {Warnings: null}
rollback_completed:
  UpdateStatus: {State: rollback_completed, StartedAt: <time>, CompletedAt: <time>, Message: rollback
      completed}
  has previous: true
  Tasks:
  - Status:
      Timestamp: <time>
      State: shutdown
      Message: shutdown
      ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
      PortStatus: {}
    DesiredState: shutdown
    Slot: 1
  - Status:
      Timestamp: <time>
      State: shutdown
      Message: shutdown
      ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
      PortStatus: {}
    DesiredState: shutdown
    Slot: 1
  - Status:
      Timestamp: <time>
      State: running
      Message: started
      ContainerStatus: {ContainerID: <id>, PID: <int>, ExitCode: 0}
      PortStatus: {}
    DesiredState: running
    Slot: 1
events:
- {name: web, updatestate.new: updating}
- {name: web, updatestate.new: completed, updatestate.old: updating}
- {name: web, updatestate.new: rollback_started, updatestate.old: completed}
- {name: web, updatestate.new: rollback_completed, updatestate.old: rollback_started}
label:
  200: {Warnings: null}
after label:
  UpdateStatus: null
  has previous: true
  Tasks:
  - Status:
      Timestamp: <time>
      State: shutdown
      Message: shutdown
      ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
      PortStatus: {}
    DesiredState: shutdown
    Slot: 1
  - Status:
      Timestamp: <time>
      State: shutdown
      Message: shutdown
      ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
      PortStatus: {}
    DesiredState: shutdown
    Slot: 1
  - Status:
      Timestamp: <time>
      State: running
      Message: started
      ContainerStatus: {ContainerID: <id>, PID: <int>, ExitCode: 0}
      PortStatus: {}
    DesiredState: running
    Slot: 1
current tasks:
  200: [running]
