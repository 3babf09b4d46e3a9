swarm:
  200:
    ID: <id>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: default
      Labels: {}
      Orchestration: {TaskHistoryRetentionLimit: 5}
      Raft: {SnapshotInterval: 10000, KeepOldSnapshots: 0, LogEntriesForSlowFollowers: 500, ElectionTick: 10,
        HeartbeatTick: 1}
      Dispatcher: {HeartbeatPeriod: 5000000000}
      CAConfig: {NodeCertExpiry: 7776000000000000}
      TaskDefaults: {}
      EncryptionConfig: {AutoLockManagers: false}
    TLSInfo: {TrustRoot: <str>, CertIssuerSubject: <str>, CertIssuerPublicKey: <str>}
    RootRotationInProgress: false
    DefaultAddrPool: [<subnet@ingress>/8]
    SubnetSize: 24
    DataPathPort: 4789
    JoinTokens: {Worker: <token>, Manager: <token>}
unlock key:
  200: {UnlockKey: ''}
unlock: 409 swarm is not locked
init again: 503 This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and
  join another one.
last manager leaves: '503 You are attempting to leave the swarm on a node that is participating as a manager.
  Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. '
info 1:
  200:
    NodeID: <host1>
    NodeAddr: 10.92.0.1
    LocalNodeState: active
    ControlAvailable: true
    Error: ''
    RemoteManagers:
    - {NodeID: <host1>, Addr: '10.92.0.1:2377'}
    Nodes: 2
    Managers: 1
    Cluster:
      ID: <id>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: default
        Labels: {}
        Orchestration: {TaskHistoryRetentionLimit: 5}
        Raft: {SnapshotInterval: 10000, KeepOldSnapshots: 0, LogEntriesForSlowFollowers: 500, ElectionTick: 10,
          HeartbeatTick: 1}
        Dispatcher: {HeartbeatPeriod: 5000000000}
        CAConfig: {NodeCertExpiry: 7776000000000000}
        TaskDefaults: {}
        EncryptionConfig: {AutoLockManagers: false}
      TLSInfo: {TrustRoot: <str>, CertIssuerSubject: <str>, CertIssuerPublicKey: <str>}
      RootRotationInProgress: false
      DefaultAddrPool: [<subnet@ingress>/8]
      SubnetSize: 24
      DataPathPort: 4789
node 1:
  200:
    ID: <host1>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Labels: {}
      Role: manager
      Availability: active
    Description:
      Hostname: host1
      Platform: {Architecture: true, OS: linux}
      Resources:
        NanoCPUs: true
        MemoryBytes: true
        GenericResources:
        - DiscreteResourceSpec: {Kind: disk, Value: 3}
        - NamedResourceSpec: {Kind: gpu, Value: one}
        - NamedResourceSpec: {Kind: gpu, Value: two}
      Engine:
        EngineVersion: <str>
        Labels: {rack: r1}
        Plugins: {Log awslogs: true, Log fluentd: true, Log gelf: true, Log journald: true, Log json-file: true,
          Log local: true, Log splunk: true, Log syslog: true, Network bridge: true, Network host: true,
          Network ipvlan: true, Network macvlan: true, Network null: true, Network overlay: true, Volume local: true}
      TLSInfo: {TrustRoot: <str>, CertIssuerSubject: <str>, CertIssuerPublicKey: <str>}
    Status: {State: ready, Addr: 10.92.0.1}
    ManagerStatus: {Leader: true, Reachability: reachable, Addr: '10.92.0.1:2377'}
remove node 1: '400 rpc error: code = FailedPrecondition desc = node <host1> is a cluster manager and
  is a member of the raft cluster. It must be demoted to worker before removal'
info 2:
  200:
    NodeID: <host2>
    NodeAddr: 10.92.0.2
    LocalNodeState: active
    ControlAvailable: false
    Error: ''
    RemoteManagers:
    - {NodeID: <host1>, Addr: '10.92.0.1:2377'}
node 2:
  200:
    ID: <host2>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Labels: {}
      Role: worker
      Availability: active
    Description:
      Hostname: host2
      Platform: {Architecture: true, OS: linux}
      Resources:
        NanoCPUs: true
        MemoryBytes: true
        GenericResources:
        - DiscreteResourceSpec: {Kind: disk, Value: 3}
        - NamedResourceSpec: {Kind: gpu, Value: one}
        - NamedResourceSpec: {Kind: gpu, Value: two}
      Engine:
        EngineVersion: <str>
        Labels: {rack: r2}
        Plugins: {Log awslogs: true, Log fluentd: true, Log gelf: true, Log journald: true, Log json-file: true,
          Log local: true, Log splunk: true, Log syslog: true, Network bridge: true, Network host: true,
          Network ipvlan: true, Network macvlan: true, Network null: true, Network overlay: true, Volume local: true}
      TLSInfo: {TrustRoot: <str>, CertIssuerSubject: <str>, CertIssuerPublicKey: <str>}
    Status: {State: ready, Addr: 10.92.0.2}
remove node 2: '400 rpc error: code = FailedPrecondition desc = node <host2> is not down and can''t be
  removed'
demote last manager: '400 rpc error: code = FailedPrecondition desc = attempting to demote the last manager
  of the swarm'
invalid role: '400 invalid Role: "boss"'
invalid availability: '400 invalid Availability: "busy"'
missing in services: 404 service missing not found
remove missing in services: 404 service missing not found
services on a worker: 503 This node is not a swarm manager. Worker nodes can't be used to view or modify
  cluster state. Please run this command on a manager node or promote the current node to a manager.
missing in tasks: 404 task missing not found
remove missing in tasks: 404 page not found
tasks on a worker: 503 This node is not a swarm manager. Worker nodes can't be used to view or modify
  cluster state. Please run this command on a manager node or promote the current node to a manager.
missing in nodes: 404 node missing not found
remove missing in nodes: 404 node missing not found
nodes on a worker: 503 This node is not a swarm manager. Worker nodes can't be used to view or modify
  cluster state. Please run this command on a manager node or promote the current node to a manager.
missing in secrets: 404 secret missing not found
remove missing in secrets: 404 secret missing not found
secrets on a worker: 503 This node is not a swarm manager. Worker nodes can't be used to view or modify
  cluster state. Please run this command on a manager node or promote the current node to a manager.
missing in configs: 404 config missing not found
remove missing in configs: 404 config missing not found
configs on a worker: 503 This node is not a swarm manager. Worker nodes can't be used to view or modify
  cluster state. Please run this command on a manager node or promote the current node to a manager.
missing in networks: 404 network missing not found
remove missing in networks: 404 network missing not found
networks on a worker: 404 network missing not found
