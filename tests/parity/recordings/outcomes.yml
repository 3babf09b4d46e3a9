ended:
  failure:
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 0}
    Tasks:
    - Status:
        Timestamp: <time>
        State: failed
        Message: started
        Err: 'task: non-zero exit (3)'
        ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 3}
        PortStatus: {}
      DesiredState: shutdown
      Slot: 1
      JobIteration: null
  unhealthy:
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 0}
    Tasks:
    - Status:
        Timestamp: <time>
        State: complete
        Message: finished
        ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
        PortStatus: {}
      DesiredState: shutdown
      Slot: 1
      JobIteration: null
  job:
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 1}
    Tasks:
    - Status:
        Timestamp: <time>
        State: complete
        Message: finished
        ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
        PortStatus: {}
      DesiredState: complete
      Slot: null
      JobIteration: {}
  no-user:
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 0}
    Tasks:
    - Status:
        Timestamp: <time>
        State: failed
        Message: starting
        Err: 'starting container failed: unable to find user missing: no matching entries in passwd file'
        ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 128}
        PortStatus: {}
      DesiredState: shutdown
      Slot: 1
      JobIteration: null
  no-source:
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 0}
    Tasks:
    - Status:
        Timestamp: <time>
        State: rejected
        Message: preparing
        Err: 'invalid mount config for type "bind": bind source path does not exist: /missing'
        ContainerStatus: {ContainerID: '', PID: 0, ExitCode: 0}
        PortStatus: {}
      DesiredState: shutdown
      Slot: 1
      JobIteration: null
  success:
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 0}
    Tasks:
    - Status:
        Timestamp: <time>
        State: complete
        Message: finished
        ContainerStatus: {ContainerID: <id>, PID: 0, ExitCode: 0}
        PortStatus: {}
      DesiredState: shutdown
      Slot: 1
      JobIteration: null
logs without a stream: '500 Bad parameters: you must choose at least one stream'
logs of success:
  200: [1, '<time> com.docker.swarm.node.id=<host2>,com.docker.swarm.service.id=<success>,com.docker.swarm.task.id=<task
      of success> out

      ']
logs of failure:
  200: [2, '<time> com.docker.swarm.node.id=<host2>,com.docker.swarm.service.id=<failure>,com.docker.swarm.task.id=<task
      of failure> err

      ']
