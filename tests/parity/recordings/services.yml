create minimal:
  201: {ID: <minimal>, Warnings: null}
create no-mode:
  201: {ID: <no-mode>, Warnings: null}
create global:
  201: {ID: <global>, Warnings: null}
create job:
  201: {ID: <job>, Warnings: null}
create global-job:
  201: {ID: <global-job>, Warnings: null}
create restart-delay:
  201: {ID: <restart-delay>, Warnings: null}
create restart-condition:
  201: {ID: <restart-condition>, Warnings: null}
create partial-update:
  201: {ID: <partial-update>, Warnings: null}
create empty-sections:
  201: {ID: <empty-sections>, Warnings: null}
create zeros:
  201: {ID: <zeros>, Warnings: null}
create mounts:
  201: {ID: <mounts>, Warnings: null}
create ports:
  201: {ID: <ports>, Warnings: null}
create network:
  201: {ID: <network>, Warnings: null}
create dnsrr:
  201: {ID: <dnsrr>, Warnings: null}
list:
  zeros:
    ID: <zeros>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: zeros
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Init: false
          StopGracePeriod: 0
          Isolation: default
        Resources:
          Limits: {}
        Placement: {}
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
      UpdateConfig: {Parallelism: 0, FailureAction: pause, MaxFailureRatio: 0, Order: stop-first}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  minimal:
    ID: <minimal>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: minimal
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  restart-delay:
    ID: <restart-delay>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: restart-delay
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        RestartPolicy: {Condition: any, Delay: 1000000000, MaxAttempts: 0}
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  ports:
    ID: <ports>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: ports
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
      EndpointSpec:
        Mode: vip
        Ports:
        - {Name: web, Protocol: tcp, TargetPort: 80, PublishedPort: 8080, PublishMode: ingress}
        - {Protocol: udp, TargetPort: 53, PublishMode: host}
    Endpoint:
      Spec:
        Mode: vip
        Ports:
        - {Name: web, Protocol: tcp, TargetPort: 80, PublishedPort: 8080, PublishMode: ingress}
        - {Protocol: udp, TargetPort: 53, PublishMode: host}
      Ports:
      - {Name: web, Protocol: tcp, TargetPort: 80, PublishedPort: 8080, PublishMode: ingress}
      - {Protocol: udp, TargetPort: 53, PublishMode: host}
      VirtualIPs:
      - {NetworkID: <ingress>, Addr: <other@ingress>/24}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  network:
    ID: <network>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: network
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        Networks:
        - Target: <front>
          Aliases: [www]
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    Endpoint:
      Spec: {}
      VirtualIPs:
      - {NetworkID: <front>, Addr: <other@front>/16}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  global:
    ID: <global>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: global
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        Placement:
          Constraints: [node.labels.missing==1]
        ForceUpdate: 0
        Runtime: container
      Mode:
        Global: {}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  global-job:
    ID: <global-job>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: global-job
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        Placement:
          Constraints: [node.labels.missing==1]
        ForceUpdate: 0
        Runtime: container
      Mode:
        GlobalJob: {}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
    JobStatus:
      JobIteration: {}
      LastExecution: <time>
  partial-update:
    ID: <partial-update>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: partial-update
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
      UpdateConfig: {Parallelism: 0, Delay: 1000000000, FailureAction: pause, MaxFailureRatio: 0, Order: stop-first}
      RollbackConfig: {Parallelism: 0, FailureAction: pause, MaxFailureRatio: 0, Order: start-first}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  restart-condition:
    ID: <restart-condition>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: restart-condition
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        RestartPolicy: {Condition: on-failure, MaxAttempts: 0, Window: 1000000000}
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  mounts:
    ID: <mounts>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: mounts
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Privileges:
            CredentialSpec: null
            SELinuxContext: {Disable: true, User: '', Role: '', Type: '', Level: ''}
            Seccomp: {Mode: default}
            NoNewPrivileges: false
          Mounts:
          - {Type: bind, Source: /a, Target: /a}
          - {Type: bind, Source: /b, Target: /b}
          - Type: volume
            Target: /c
            VolumeOptions:
              DriverConfig: {Name: local}
          - Type: tmpfs
            Target: /d
            TmpfsOptions: {Mode: 448}
          Isolation: default
          Ulimits:
          - {Name: core, Hard: 0, Soft: 0}
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  dnsrr:
    ID: <dnsrr>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: dnsrr
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        Networks:
        - {Target: <front>}
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
      EndpointSpec: {Mode: dnsrr}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  empty-sections:
    ID: <empty-sections>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: empty-sections
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Privileges: {CredentialSpec: null, SELinuxContext: null, NoNewPrivileges: false}
          Healthcheck: {}
          DNSConfig: {}
          Isolation: default
        Resources: {}
        RestartPolicy: {Condition: any, MaxAttempts: 0}
        Placement: {}
        LogDriver: {}
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
      UpdateConfig: {Parallelism: 0, FailureAction: pause, MaxFailureRatio: 0, Order: stop-first}
      EndpointSpec: {Mode: vip}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 0}
  job:
    ID: <job>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: job
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        Placement:
          Constraints: [node.labels.missing==1]
        ForceUpdate: 0
        Runtime: container
      Mode:
        ReplicatedJob: {MaxConcurrent: 2, TotalCompletions: 2}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 2, CompletedTasks: 0}
    JobStatus:
      JobIteration: {}
      LastExecution: <time>
  no-mode:
    ID: <no-mode>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: no-mode
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        Placement:
          Constraints: [node.labels.missing==1]
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 1}
    Endpoint:
      Spec: {}
    ServiceStatus: {RunningTasks: 0, DesiredTasks: 1, CompletedTasks: 0}
defaults of minimal:
  200:
    Name: minimal
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        StopGracePeriod: 10000000000
        DNSConfig: {}
        Isolation: default
      Resources: {}
      RestartPolicy: {Condition: any, Delay: 5000000000, MaxAttempts: 0}
      Placement: {}
      ForceUpdate: 0
      Runtime: container
    Mode:
      Replicated: {Replicas: 0}
    UpdateConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
    RollbackConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
defaults of job:
  200:
    Name: job
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        StopGracePeriod: 10000000000
        DNSConfig: {}
        Isolation: default
      Resources: {}
      RestartPolicy: {Condition: any, Delay: 5000000000, MaxAttempts: 0}
      Placement:
        Constraints: [node.labels.missing==1]
      ForceUpdate: 0
      Runtime: container
    Mode:
      ReplicatedJob: {MaxConcurrent: 2, TotalCompletions: 2}
    UpdateConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
    RollbackConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
defaults of restart-condition:
  200:
    Name: restart-condition
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        StopGracePeriod: 10000000000
        DNSConfig: {}
        Isolation: default
      Resources: {}
      RestartPolicy: {Condition: on-failure, Delay: 5000000000, MaxAttempts: 0, Window: 1000000000}
      Placement: {}
      ForceUpdate: 0
      Runtime: container
    Mode:
      Replicated: {Replicas: 0}
    UpdateConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
    RollbackConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
defaults of partial-update:
  200:
    Name: partial-update
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        StopGracePeriod: 10000000000
        DNSConfig: {}
        Isolation: default
      Resources: {}
      RestartPolicy: {Condition: any, Delay: 5000000000, MaxAttempts: 0}
      Placement: {}
      ForceUpdate: 0
      Runtime: container
    Mode:
      Replicated: {Replicas: 0}
    UpdateConfig: {Parallelism: 0, Delay: 1000000000, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0,
      Order: stop-first}
    RollbackConfig: {Parallelism: 0, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: start-first}
defaults of empty-sections:
  200:
    Name: empty-sections
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        Privileges: {CredentialSpec: null, SELinuxContext: null, NoNewPrivileges: false}
        StopGracePeriod: 10000000000
        Healthcheck: {}
        DNSConfig: {}
        Isolation: default
      Resources: {}
      RestartPolicy: {Condition: any, Delay: 5000000000, MaxAttempts: 0}
      Placement: {}
      LogDriver: {}
      ForceUpdate: 0
      Runtime: container
    Mode:
      Replicated: {Replicas: 0}
    UpdateConfig: {Parallelism: 0, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
    RollbackConfig: {Parallelism: 1, FailureAction: pause, Monitor: 5000000000, MaxFailureRatio: 0, Order: stop-first}
    EndpointSpec: {Mode: vip}
pending task:
- ID: <task of no-mode>
  Version: {Index: <int>}
  CreatedAt: <time>
  UpdatedAt: <time>
  Labels: {}
  Spec:
    ContainerSpec:
      Image: localhost/parity:1
      Command: [/task, serve, hello, '7000']
      Isolation: default
    Placement:
      Constraints: [node.labels.missing==1]
    ForceUpdate: 0
  ServiceID: <no-mode>
  Slot: 1
  Status:
    Timestamp: <time>
    State: pending
    Message: pending task scheduling
    Err: no suitable node (scheduling constraints not satisfied on 2 nodes)
    PortStatus: {}
  DesiredState: running
  Volumes: null
duplicate name: '409 rpc error: code = AlreadyExists desc = name conflicts with an existing object: service
  minimal already exists'
invalid name: '400 rpc error: code = InvalidArgument desc = name must be valid as a DNS name component'
long name: '400 rpc error: code = InvalidArgument desc = name must be 63 characters or fewer'
no container: 400 mismatched Runtime and *Spec fields
no image: '400 rpc error: code = InvalidArgument desc = ContainerSpec: image reference must be provided'
invalid image: '400 rpc error: code = InvalidArgument desc = ContainerSpec: "UPPER" is not a valid repository/tag'
two modes: 400 must specify only one service mode
job with update config: '400 rpc error: code = InvalidArgument desc = Jobs may not have an update config'
invalid condition: '400 invalid RestartCondition: "often"'
negative delay: '400 rpc error: code = InvalidArgument desc = TaskSpec: restart-delay cannot be negative'
invalid order: 400 unrecognized update order random
invalid failure action: 400 unrecognized update failure action panic
invalid ratio: '400 rpc error: code = InvalidArgument desc = TaskSpec: update-maxfailureratio cannot be
  less than 0 or bigger than 1'
invalid constraint: '500 rpc error: code = Unknown desc = constraint expected one operator from ==, !='
tiny memory: '400 rpc error: code = InvalidArgument desc = invalid memory value 1: Must be at least 4MiB'
tiny cpu: '400 rpc error: code = InvalidArgument desc = invalid cpu value 1e-09: Must be at least 0.001'
unknown network: 500 network missing not found
ingress network: '400 rpc error: code = InvalidArgument desc = Service cannot be explicitly attached to
  the ingress network "ingress"'
unknown secret: '400 rpc error: code = InvalidArgument desc = secret not found: x'
duplicate mount: '400 rpc error: code = InvalidArgument desc = ContainerSpec: duplicate mount point: /a'
relative mount:
  201: {ID: <invalid20>, Warnings: null}
short health interval: '400 rpc error: code = InvalidArgument desc = ContainerSpec: Interval in HealthConfig
  cannot be less than 1ms'
port in use: '400 rpc error: code = InvalidArgument desc = port ''8080'' is already in use by service
  ''ports'' (<ports>) as an ingress port'
duplicate port: '400 rpc error: code = InvalidArgument desc = EndpointSpec: duplicate published ports
  provided'
dnsrr with ingress: '400 rpc error: code = InvalidArgument desc = EndpointSpec: port published with ingress
  mode can''t be used with dnsrr mode'
invalid endpoint mode: '400 invalid resolution mode: "other"'
rollback without history: '400 rpc error: code = FailedPrecondition desc = service <minimal> does not
  have a previous spec'
rename: '501 rpc error: code = Unimplemented desc = renaming services is not supported'
change mode: '501 rpc error: code = Unimplemented desc = service mode change is not allowed'
add label:
  200: {Warnings: null}
after update:
  200:
    ID: <minimal>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: minimal
      Labels: {a: b}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    PreviousSpec:
      Name: minimal
      Labels: {}
      TaskTemplate:
        ContainerSpec:
          Image: localhost/parity:1
          Command: [/task, serve, hello, '7000']
          Isolation: default
        ForceUpdate: 0
        Runtime: container
      Mode:
        Replicated: {Replicas: 0}
    Endpoint:
      Spec: {}
stale version: '500 rpc error: code = Unknown desc = update out of sequence'
no version: '400 invalid service version '''': strconv.ParseUint: parsing "": invalid syntax'
remove: 200
