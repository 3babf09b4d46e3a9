task bare:
  ID: <task of bare>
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
      Constraints: [node.hostname==host1]
    ForceUpdate: 0
  ServiceID: <bare>
  Slot: 1
  NodeID: <host1>
  Status:
    Timestamp: <time>
    State: running
    Message: started
    ContainerStatus: {ContainerID: <container bare>, PID: <int>, ExitCode: 0}
    PortStatus: {}
  DesiredState: running
  Volumes: null
inspect bare:
  Networks:
    bridge: {IPAMConfig: null, Links: null, Aliases: null, MacAddress: <mac>, DriverOpts: null, GwPriority: 0,
      NetworkID: <id>, EndpointID: <id>, Gateway: <gateway@bridge>, IPAddress: <bare@bridge>, IPPrefixLen: 24,
      IPv6Gateway: '', GlobalIPv6Address: '', GlobalIPv6PrefixLen: 0, DNSNames: null}
  Ports: {}
  ExposedPorts: null
  HostConfig:
    NetworkMode: bridge
    PortBindings: {}
    Dns: null
inside bare:
  hostname: [<short bare>]
  own address: [<bare@bridge>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, <bare@bridge> <short bare>: true}
  resolv.conf: [nameserver 10.92.0.254]
  dns options: []
  addresses: {127.0.0.1/8: true, <bare@bridge>/24: true}
  interfaces: {}
  gateway interface: [eth0 mtu 1500]
  routes: {default via <gateway@bridge>: true, <subnet@bridge>/24 scope link src <bare@bridge>: true}
  outside: [192.0.2.254]
  lan: [reachable]
  environment: [HOME=/, HOSTNAME=<short bare>, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
  mounts: [/ rw, /etc/hostname rw, /etc/hosts rw, /etc/resolv.conf rw]
  eth0: [<bare@bridge>/24]
task web:
  ID: <task of web>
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
      Constraints: [node.hostname==host1]
    Networks:
    - Target: <front>
      Aliases: [www]
    ForceUpdate: 0
  ServiceID: <web>
  Slot: 1
  NodeID: <host1>
  Status:
    Timestamp: <time>
    State: running
    Message: started
    ContainerStatus: {ContainerID: <container web>, PID: <int>, ExitCode: 0}
    PortStatus: {}
  DesiredState: running
  NetworksAttachments:
  - Network:
      ID: <front>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: front
        Labels: {a: b}
        DriverConfiguration: {Name: overlay}
        Attachable: true
        IPAMOptions:
          Driver: {Name: default}
          Configs:
          - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
        Scope: swarm
      DriverState:
        Name: overlay
        Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
      IPAMOptions:
        Driver: {Name: default}
        Configs:
        - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Addresses: [<web@front>/16]
  Volumes: null
inspect web:
  Id: <container web>
  Created: <str>
  Path: /task
  Args: [serve, hello, '7000']
  State: {Status: running, Running: true, Paused: false, Restarting: false, OOMKilled: false, Dead: false,
    Pid: <int>, ExitCode: 0, Error: '', StartedAt: <time>, FinishedAt: '0001-01-01T00:00:00Z'}
  Image: sha256:<id>
  ResolvConfPath: <host>/docker/containers/<container web>/resolv.conf
  HostnamePath: <host>/docker/containers/<container web>/hostname
  HostsPath: <host>/docker/containers/<container web>/hosts
  LogPath: <host>/docker/containers/<container web>/<container web>-json.log
  Name: /web.1.<task of web>
  RestartCount: 0
  Driver: overlay2
  Platform: linux
  MountLabel: ''
  ProcessLabel: ''
  ExecIDs: null
  HostConfig:
    Binds: null
    ContainerIDFile: ''
    LogConfig:
      Type: json-file
      Config: {}
    NetworkMode: bridge
    PortBindings: {}
    RestartPolicy: {Name: 'no', MaximumRetryCount: 0}
    AutoRemove: false
    VolumeDriver: ''
    VolumesFrom: null
    ConsoleSize: [0, 0]
    CapAdd: null
    CapDrop: null
    Dns: null
    DnsOptions: null
    DnsSearch: null
    ExtraHosts: null
    GroupAdd: null
    IpcMode: private
    Cgroup: ''
    Links: null
    OomScoreAdj: 0
    PidMode: ''
    Privileged: false
    PublishAllPorts: false
    ReadonlyRootfs: false
    SecurityOpt: null
    UTSMode: ''
    UsernsMode: ''
    ShmSize: 67108864
    Runtime: runc
    Isolation: default
    CpuShares: 0
    Memory: 0
    NanoCpus: 0
    CgroupParent: ''
    BlkioWeight: 0
    BlkioWeightDevice: null
    BlkioDeviceReadBps: null
    BlkioDeviceWriteBps: null
    BlkioDeviceReadIOps: null
    BlkioDeviceWriteIOps: null
    CpuPeriod: 0
    CpuQuota: 0
    CpuRealtimePeriod: 0
    CpuRealtimeRuntime: 0
    CpusetCpus: ''
    CpusetMems: ''
    Devices: null
    DeviceCgroupRules: null
    DeviceRequests: null
    MemoryReservation: 0
    MemorySwappiness: null
    PidsLimit: null
    Ulimits: []
    CpuCount: 0
    CpuPercent: 0
    IOMaximumIOps: 0
    IOMaximumBandwidth: 0
  Mounts: {}
  Config:
    Hostname: <short web>
    Domainname: ''
    User: ''
    AttachStdin: false
    AttachStdout: false
    AttachStderr: false
    Tty: false
    OpenStdin: false
    StdinOnce: false
    Env: null
    Cmd: null
    Image: localhost/parity:1
    Volumes: null
    WorkingDir: ''
    Entrypoint: [/task, serve, hello, '7000']
    OnBuild: null
    Labels: {com.docker.swarm.node.id: <host1>, com.docker.swarm.service.id: <web>, com.docker.swarm.service.name: web,
      com.docker.swarm.task: '', com.docker.swarm.task.id: <task of web>, com.docker.swarm.task.name: web.1.<task
        of web>}
  NetworkSettings:
    Bridge: ''
    SandboxID: <id>
    SandboxKey: /run/docker/netns/<id>
    Ports: {}
    HairpinMode: false
    LinkLocalIPv6Address: ''
    LinkLocalIPv6PrefixLen: 0
    SecondaryIPAddresses: null
    SecondaryIPv6Addresses: null
    EndpointID: ''
    Gateway: ''
    GlobalIPv6Address: ''
    GlobalIPv6PrefixLen: 0
    IPAddress: ''
    IPPrefixLen: 0
    IPv6Gateway: ''
    MacAddress: ''
    Networks:
      front:
        IPAMConfig: {IPv4Address: <web@front>}
        Links: null
        Aliases: null
        MacAddress: <mac>
        DriverOpts: null
        GwPriority: 0
        NetworkID: <front>
        EndpointID: <id>
        Gateway: ''
        IPAddress: <web@front>
        IPPrefixLen: 16
        IPv6Gateway: ''
        GlobalIPv6Address: ''
        GlobalIPv6PrefixLen: 0
        DNSNames: [web.1.<task of web>, <short web>]
inside web:
  hostname: [<short web>]
  own address: [<web@front>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, <web@front> <short web>: true}
  resolv.conf: [nameserver 127.0.0.11]
  dns options: ['options ndots:0']
  addresses: {127.0.0.1/8: true, <web@front>/16: true, <gwbridge>: true}
  interfaces: {<web@front>/16 mtu 1450: true}
  gateway interface: [eth1 mtu 1500]
  routes: {default via <gwbridge>: true, <subnet@front>/16 scope link src <web@front>: true, <gwbridge> scope link src <gwbridge>: true}
  outside: [192.0.2.254]
  lan: [reachable]
  environment: [HOME=/, HOSTNAME=<short web>, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
  mounts: [/ rw, /etc/hostname rw, /etc/hosts rw, /etc/resolv.conf rw]
  eth0: [<web@front>/16]
task full:
  ID: <task of full>
  Version: {Index: <int>}
  CreatedAt: <time>
  UpdatedAt: <time>
  Labels: {}
  Spec:
    ContainerSpec:
      Image: localhost/parity:1
      Labels: {role: full}
      Command: [/task]
      Args: [serve, hello, '7000']
      Hostname: full{{.Task.Slot}}
      Env: ['WHERE={{.Service.Name}} {{.Node.Hostname}} {{.Task.Name}}', EMPTY=, UNSET]
      Dir: /tmp
      User: 1000:1000
      Groups: ['50']
      Privileges: {CredentialSpec: null, SELinuxContext: null, NoNewPrivileges: true}
      StopSignal: SIGTERM
      ReadOnly: true
      Mounts:
      - {Type: volume, Source: 'data{{.Task.Slot}}', Target: /data}
      - {Type: bind, Source: /run/shared, Target: /shared, ReadOnly: true}
      - Type: tmpfs
        Target: /scratch
        TmpfsOptions: {SizeBytes: 1048576}
      StopGracePeriod: 3000000000
      Hosts: [192.0.2.7 extra extra.example]
      DNSConfig:
        Nameservers: [10.92.0.253]
        Search: [corp.example]
        Options: ['timeout:2']
      Secrets:
      - File: {Name: key, UID: '1000', GID: '50', Mode: 288}
        SecretID: <key>
        SecretName: key
      Configs:
      - File: {Name: /etc/app.conf, UID: '1000', GID: '50', Mode: 288}
        ConfigID: <conf>
        ConfigName: conf
      Isolation: default
      Sysctls: {net.core.somaxconn: '77'}
      CapabilityAdd: [CAP_NET_ADMIN]
      CapabilityDrop: [CAP_MKNOD]
      Ulimits:
      - {Name: nofile, Hard: 600, Soft: 500}
      OomScoreAdj: 1000
    Resources:
      Limits: {NanoCPUs: 500000000, MemoryBytes: 67108864, Pids: 50}
      Reservations:
        MemoryBytes: 16777216
        GenericResources:
        - DiscreteResourceSpec: {Kind: disk, Value: 1}
    Placement:
      Constraints: [node.hostname==host2]
    Networks:
    - {Target: <front>}
    LogDriver:
      Name: json-file
      Options: {max-size: 1m}
    ForceUpdate: 0
  ServiceID: <full>
  Slot: 1
  NodeID: <host2>
  Status:
    Timestamp: <time>
    State: running
    Message: started
    ContainerStatus: {ContainerID: <container full>, PID: <int>, ExitCode: 0}
    PortStatus: {}
  DesiredState: running
  NetworksAttachments:
  - Network:
      ID: <front>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: front
        Labels: {a: b}
        DriverConfiguration: {Name: overlay}
        Attachable: true
        IPAMOptions:
          Driver: {Name: default}
          Configs:
          - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
        Scope: swarm
      DriverState:
        Name: overlay
        Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
      IPAMOptions:
        Driver: {Name: default}
        Configs:
        - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Addresses: [<full@front>/16]
  GenericResources:
  - DiscreteResourceSpec: {Kind: disk, Value: 1}
  Volumes: null
inspect full:
  Id: <container full>
  Created: <str>
  Path: /task
  Args: [serve, hello, '7000']
  State: {Status: running, Running: true, Paused: false, Restarting: false, OOMKilled: false, Dead: false,
    Pid: <int>, ExitCode: 0, Error: '', StartedAt: <time>, FinishedAt: '0001-01-01T00:00:00Z'}
  Image: sha256:<id>
  ResolvConfPath: <host>/docker/containers/<container full>/resolv.conf
  HostnamePath: <host>/docker/containers/<container full>/hostname
  HostsPath: <host>/docker/containers/<container full>/hosts
  LogPath: <host>/docker/containers/<container full>/<container full>-json.log
  Name: /full.1.<task of full>
  RestartCount: 0
  Driver: overlay2
  Platform: linux
  MountLabel: ''
  ProcessLabel: ''
  ExecIDs: null
  HostConfig:
    Binds: null
    ContainerIDFile: ''
    LogConfig:
      Type: json-file
      Config: {max-size: 1m}
    NetworkMode: bridge
    PortBindings: {}
    RestartPolicy: {Name: 'no', MaximumRetryCount: 0}
    AutoRemove: false
    VolumeDriver: ''
    VolumesFrom: null
    ConsoleSize: [0, 0]
    CapAdd: [CAP_NET_ADMIN]
    CapDrop: [CAP_MKNOD]
    Dns: [10.92.0.253]
    DnsOptions: ['timeout:2']
    DnsSearch: [corp.example]
    ExtraHosts: ['extra:192.0.2.7']
    GroupAdd: ['50']
    IpcMode: private
    Cgroup: ''
    Links: null
    OomScoreAdj: 1000
    PidMode: ''
    Privileged: false
    PublishAllPorts: false
    ReadonlyRootfs: true
    SecurityOpt: [no-new-privileges=true]
    UTSMode: ''
    UsernsMode: ''
    ShmSize: 67108864
    Sysctls: {net.core.somaxconn: '77'}
    Runtime: runc
    Isolation: default
    CpuShares: 0
    Memory: 67108864
    NanoCpus: 500000000
    CgroupParent: ''
    BlkioWeight: 0
    BlkioWeightDevice: null
    BlkioDeviceReadBps: null
    BlkioDeviceWriteBps: null
    BlkioDeviceReadIOps: null
    BlkioDeviceWriteIOps: null
    CpuPeriod: 0
    CpuQuota: 0
    CpuRealtimePeriod: 0
    CpuRealtimeRuntime: 0
    CpusetCpus: ''
    CpusetMems: ''
    Devices: null
    DeviceCgroupRules: null
    DeviceRequests: null
    MemoryReservation: 0
    MemorySwappiness: null
    PidsLimit: 50
    Ulimits:
    - {Name: nofile, Hard: 600, Soft: 500}
    CpuCount: 0
    CpuPercent: 0
    IOMaximumIOps: 0
    IOMaximumBandwidth: 0
    Mounts:
    - {Type: volume, Source: data1, Target: /data}
    - {Type: bind, Source: /run/shared, Target: /shared, ReadOnly: true}
    - Type: tmpfs
      Target: /scratch
      TmpfsOptions: {SizeBytes: 1048576}
  Mounts:
    /data: {Type: volume, Name: data1, Source: <host>/docker/volumes/data1/_data, Destination: /data,
      Driver: local, Mode: z, RW: true, Propagation: ''}
    /shared: {Type: bind, Source: /run/shared, Destination: /shared, Mode: '', RW: false, Propagation: rprivate}
    /scratch: {Type: tmpfs, Source: '', Destination: /scratch, Mode: '', RW: true, Propagation: ''}
  Config:
    Hostname: full1
    Domainname: ''
    User: 1000:1000
    AttachStdin: false
    AttachStdout: false
    AttachStderr: false
    Tty: false
    OpenStdin: false
    StdinOnce: false
    Env: [WHERE=full host2 full.1.<task of full>, EMPTY=, UNSET, DOCKER_RESOURCE_DISK=1]
    Cmd: [serve, hello, '7000']
    Image: localhost/parity:1
    Volumes: null
    WorkingDir: /tmp
    Entrypoint: [/task]
    OnBuild: null
    Labels: {com.docker.swarm.node.id: <host2>, com.docker.swarm.service.id: <full>, com.docker.swarm.service.name: full,
      com.docker.swarm.task: '', com.docker.swarm.task.id: <task of full>, com.docker.swarm.task.name: full.1.<task
        of full>, role: full}
    StopSignal: SIGTERM
  NetworkSettings:
    Bridge: ''
    SandboxID: <id>
    SandboxKey: /run/docker/netns/<id>
    Ports: {}
    HairpinMode: false
    LinkLocalIPv6Address: ''
    LinkLocalIPv6PrefixLen: 0
    SecondaryIPAddresses: null
    SecondaryIPv6Addresses: null
    EndpointID: ''
    Gateway: ''
    GlobalIPv6Address: ''
    GlobalIPv6PrefixLen: 0
    IPAddress: ''
    IPPrefixLen: 0
    IPv6Gateway: ''
    MacAddress: ''
    Networks:
      front:
        IPAMConfig: {IPv4Address: <full@front>}
        Links: null
        Aliases: null
        MacAddress: <mac>
        DriverOpts: null
        GwPriority: 0
        NetworkID: <front>
        EndpointID: <id>
        Gateway: ''
        IPAddress: <full@front>
        IPPrefixLen: 16
        IPv6Gateway: ''
        GlobalIPv6Address: ''
        GlobalIPv6PrefixLen: 0
        DNSNames: [full.1.<task of full>, <short full>, full1]
inside full:
  hostname: [full1]
  own address: [<full@front>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, 192.0.2.7 extra: true,
    <full@front> full1: true}
  resolv.conf: [nameserver 127.0.0.11, search corp.example]
  dns options: ['options timeout:2 ndots:0']
  addresses: {127.0.0.1/8: true, <full@front>/16: true, <gwbridge>: true}
  interfaces: {<full@front>/16 mtu 1450: true}
  gateway interface: [eth1 mtu 1500]
  routes: {default via <gwbridge>: true, <subnet@front>/16 scope link src <full@front>: true, <gwbridge> scope link src <gwbridge>: true}
  outside: [192.0.2.253]
  lan: [reachable]
  environment: [DOCKER_RESOURCE_DISK=1, EMPTY=, HOME=/, HOSTNAME=full1, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin',
    WHERE=full host2 full.1.<task of full>]
  mounts: [/ ro, /data rw, /etc/app.conf ro, /etc/hostname ro, /etc/hosts ro, /etc/resolv.conf ro, /run/secrets/key
      ro, /scratch rw, /shared ro]
  process: [/tmp, 'CapBnd: 00000000a00435fb', 'Gid: 1000 1000 1000 1000', 'Groups: 50 1000', 'NoNewPrivs:
      1', 'Uid: 1000 1000 1000 1000']
  ulimit: [Max open files 500 600 files]
  oom: ['1000']
  sysctl: ['77']
  memory: ['67108864']
  cpu: ['50000']
  pids: ['50']
  files: [/etc/app.conf 440 1000 50, /etc/hosts 644 0 0, /etc/resolv.conf 644 0 0, /run/secrets/key 440
      1000 50]
  contents: [hello, hello]
  eth0: [<full@front>/16]
task mesh:
  ID: <task of mesh>
  Version: {Index: <int>}
  CreatedAt: <time>
  UpdatedAt: <time>
  Labels: {}
  Spec:
    ContainerSpec:
      Image: localhost/parity:1
      Command: [/task, serve, hello, '7000']
      Hostname: twin
      Isolation: default
    Placement:
      Constraints: [node.hostname==host1]
    Networks:
    - {Target: <front>}
    ForceUpdate: 0
  ServiceID: <mesh>
  Slot: 1
  NodeID: <host1>
  Status:
    Timestamp: <time>
    State: running
    Message: started
    ContainerStatus: {ContainerID: <container mesh>, PID: <int>, ExitCode: 0}
    PortStatus: {}
  DesiredState: running
  NetworksAttachments:
  - Network:
      ID: <ingress>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: ingress
        Labels: {}
        DriverConfiguration: {}
        Ingress: true
        IPAMOptions:
          Driver: {}
        Scope: swarm
      DriverState:
        Name: overlay
        Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
      IPAMOptions:
        Driver: {Name: default}
        Configs:
        - {Subnet: <subnet@ingress>/24, Gateway: <gateway@ingress>}
    Addresses: [<mesh@ingress>/24]
  - Network:
      ID: <front>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: front
        Labels: {a: b}
        DriverConfiguration: {Name: overlay}
        Attachable: true
        IPAMOptions:
          Driver: {Name: default}
          Configs:
          - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
        Scope: swarm
      DriverState:
        Name: overlay
        Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
      IPAMOptions:
        Driver: {Name: default}
        Configs:
        - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Addresses: [<mesh@front>/16]
  Volumes: null
inspect mesh:
  Networks:
    front:
      IPAMConfig: {IPv4Address: <mesh@front>}
      Links: null
      Aliases: null
      MacAddress: <mac>
      DriverOpts: null
      GwPriority: 0
      NetworkID: <front>
      EndpointID: <id>
      Gateway: ''
      IPAddress: <mesh@front>
      IPPrefixLen: 16
      IPv6Gateway: ''
      GlobalIPv6Address: ''
      GlobalIPv6PrefixLen: 0
      DNSNames: [mesh.1.<task of mesh>, <short mesh>, twin]
    ingress:
      IPAMConfig: {IPv4Address: <mesh@ingress>}
      Links: null
      Aliases: null
      MacAddress: <mac>
      DriverOpts: null
      GwPriority: 0
      NetworkID: <ingress>
      EndpointID: <id>
      Gateway: ''
      IPAddress: <mesh@ingress>
      IPPrefixLen: 24
      IPv6Gateway: ''
      GlobalIPv6Address: ''
      GlobalIPv6PrefixLen: 0
      DNSNames: [mesh.1.<task of mesh>, <short mesh>, twin]
  Ports: {}
  ExposedPorts: null
  HostConfig:
    NetworkMode: bridge
    PortBindings: {}
    Dns: null
inside mesh:
  hostname: [twin]
  own address: [<mesh@front>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, <mesh@front> twin: true}
  resolv.conf: [nameserver 127.0.0.11]
  dns options: ['options ndots:0']
  addresses: {127.0.0.1/8: true, <mesh@ingress>/24: true, <gwbridge>: true, <mesh@front>/16: true}
  interfaces: {<mesh@ingress>/24 mtu 1450: true, <mesh@front>/16 mtu 1450: true}
  gateway interface: [eth1 mtu 1500]
  routes: {default via <gwbridge>: true, <subnet@ingress>/24 scope link src <mesh@ingress>: true, <subnet@front>/16 scope link src <mesh@front>: true,
    <gwbridge> scope link src <gwbridge>: true}
  outside: [192.0.2.254]
  lan: [reachable]
  environment: [HOME=/, HOSTNAME=twin, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
  mounts: [/ rw, /etc/hostname rw, /etc/hosts rw, /etc/resolv.conf rw]
task direct:
  ID: <task of direct>
  Version: {Index: <int>}
  CreatedAt: <time>
  UpdatedAt: <time>
  Labels: {}
  Spec:
    ContainerSpec:
      Image: localhost/parity:1
      Command: [/task, serve, hello, '7000']
      Hostname: twin
      Isolation: default
    Placement:
      Constraints: [node.hostname==host2]
    Networks:
    - {Target: <front>}
    ForceUpdate: 0
  ServiceID: <direct>
  Slot: 1
  NodeID: <host2>
  Status:
    Timestamp: <time>
    State: running
    Message: started
    ContainerStatus: {ContainerID: <container direct>, PID: <int>, ExitCode: 0}
    PortStatus:
      Ports:
      - {Protocol: tcp, TargetPort: 7000, PublishedPort: 8081, PublishMode: host}
      - {Protocol: tcp, TargetPort: 7000, PublishedPort: 8081, PublishMode: host}
  DesiredState: running
  NetworksAttachments:
  - Network:
      ID: <front>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: front
        Labels: {a: b}
        DriverConfiguration: {Name: overlay}
        Attachable: true
        IPAMOptions:
          Driver: {Name: default}
          Configs:
          - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
        Scope: swarm
      DriverState:
        Name: overlay
        Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
      IPAMOptions:
        Driver: {Name: default}
        Configs:
        - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Addresses: [<direct@front>/16]
  Volumes: null
inspect direct:
  Networks:
    front:
      IPAMConfig: {IPv4Address: <direct@front>}
      Links: null
      Aliases: null
      MacAddress: <mac>
      DriverOpts: null
      GwPriority: 0
      NetworkID: <front>
      EndpointID: <id>
      Gateway: ''
      IPAddress: <direct@front>
      IPPrefixLen: 16
      IPv6Gateway: ''
      GlobalIPv6Address: ''
      GlobalIPv6PrefixLen: 0
      DNSNames: [direct.1.<task of direct>, <short direct>, twin]
  Ports:
    7000/tcp:
    - {HostIp: 0.0.0.0, HostPort: '8081'}
    - {HostIp: '::', HostPort: '8081'}
  ExposedPorts:
    7000/tcp: {}
  HostConfig:
    NetworkMode: bridge
    PortBindings:
      7000/tcp:
      - {HostIp: '', HostPort: '8081'}
    Dns: null
inside direct:
  hostname: [twin]
  own address: [<direct@front>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, <direct@front> twin: true}
  resolv.conf: [nameserver 127.0.0.11]
  dns options: ['options ndots:0']
  addresses: {127.0.0.1/8: true, <direct@front>/16: true, <gwbridge>: true}
  interfaces: {<direct@front>/16 mtu 1450: true}
  gateway interface: [eth1 mtu 1500]
  routes: {default via <gwbridge>: true, <subnet@front>/16 scope link src <direct@front>: true, <gwbridge> scope link src <gwbridge>: true}
  outside: [192.0.2.254]
  lan: [reachable]
  environment: [HOME=/, HOSTNAME=twin, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
  mounts: [/ rw, /etc/hostname rw, /etc/hosts rw, /etc/resolv.conf rw]
  eth0: [<direct@front>/16]
task internal:
  ID: <task of internal>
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
      Constraints: [node.hostname==host2]
    Networks:
    - {Target: <back>}
    ForceUpdate: 0
  ServiceID: <internal>
  Slot: 1
  NodeID: <host2>
  Status:
    Timestamp: <time>
    State: running
    Message: started
    ContainerStatus: {ContainerID: <container internal>, PID: <int>, ExitCode: 0}
    PortStatus: {}
  DesiredState: running
  NetworksAttachments:
  - Network:
      ID: <back>
      Version: {Index: <int>}
      CreatedAt: <time>
      UpdatedAt: <time>
      Spec:
        Name: back
        Labels: {}
        DriverConfiguration: {Name: overlay}
        Internal: true
        Attachable: true
        IPAMOptions:
          Driver: {Name: default}
          Configs:
          - {Subnet: <subnet@back>/16, Gateway: <gateway@back>}
        Scope: swarm
      DriverState:
        Name: overlay
        Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
      IPAMOptions:
        Driver: {Name: default}
        Configs:
        - {Subnet: <subnet@back>/16, Gateway: <gateway@back>}
    Addresses: [<internal@back>/16]
  Volumes: null
inspect internal:
  Networks:
    back:
      IPAMConfig: {IPv4Address: <internal@back>}
      Links: null
      Aliases: null
      MacAddress: <mac>
      DriverOpts: null
      GwPriority: 0
      NetworkID: <back>
      EndpointID: <id>
      Gateway: ''
      IPAddress: <internal@back>
      IPPrefixLen: 16
      IPv6Gateway: ''
      GlobalIPv6Address: ''
      GlobalIPv6PrefixLen: 0
      DNSNames: [internal.1.<task of internal>, <short internal>]
  Ports: {}
  ExposedPorts: null
  HostConfig:
    NetworkMode: bridge
    PortBindings: {}
    Dns: null
inside internal:
  hostname: [<short internal>]
  own address: [<internal@back>]
  hosts: {127.0.0.1 localhost: true, '::1 localhost ip6-localhost ip6-loopback': true, 'fe00:: ip6-localnet': true,
    'ff00:: ip6-mcastprefix': true, 'ff02::1 ip6-allnodes': true, 'ff02::2 ip6-allrouters': true, <internal@back> <short internal>: true}
  resolv.conf: [nameserver 127.0.0.11]
  dns options: ['options ndots:0']
  addresses: {127.0.0.1/8: true, <internal@back>/16: true}
  interfaces: {<internal@back>/16 mtu 1450: true}
  gateway interface: []
  routes: {<subnet@back>/16 scope link src <internal@back>: true}
  outside: []
  lan: []
  environment: [HOME=/, HOSTNAME=<short internal>, 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin']
  mounts: [/ rw, /etc/hostname rw, /etc/hosts rw, /etc/resolv.conf rw]
  eth0: [<internal@back>/16]
reverse name on another host:
  address: [<web@front>]
names:
  from mesh:
    web: [<vip of web@front>]
    WEB: [<vip of web@front>]
    web.: [<vip of web@front>]
    www: [<vip of web@front>]
    web.front: [<vip of web@front>]
    tasks.web: [<web@front>]
    tasks.www: [<web@front>]
    tasks.web.front: [<web@front>]
    full: [<full@front>]
    tasks.full: [<full@front>]
    full1: [<full@front>]
    internal: []
    bare: []
    twin: [<direct@front>, <mesh@front>]
    web.1.<task of web>: [<web@front>]
    <short web>: [<web@front>]
    reverse web: [web.1.<task of web>.front]
    connect web: [hello <mesh@front>]
    reverse full: [full.1.<task of full>.front]
    connect full: [hello <mesh@front>]
    reverse vip: []
  from direct:
    web: [<vip of web@front>]
    WEB: [<vip of web@front>]
    web.: [<vip of web@front>]
    www: [<vip of web@front>]
    web.front: [<vip of web@front>]
    tasks.web: [<web@front>]
    tasks.www: [<web@front>]
    tasks.web.front: [<web@front>]
    full: [<full@front>]
    tasks.full: [<full@front>]
    full1: [<full@front>]
    internal: []
    bare: []
    twin: [<direct@front>, <mesh@front>]
    web.1.<task of web>: [<web@front>]
    <short web>: [<web@front>]
    reverse web: [web.1.<task of web>.front]
    connect web: [hello <direct@front>]
    reverse full: [full.1.<task of full>.front]
    connect full: [hello <direct@front>]
    reverse vip: []
ps web:
  200:
  - Id: <container web>
    Names: [/web.1.<task of web>]
    Image: localhost/parity:1
    ImageID: sha256:<id>
    Command: /task serve hello 7000
    Created: <int>
    Ports: []
    Labels: {com.docker.swarm.node.id: <host1>, com.docker.swarm.service.id: <web>, com.docker.swarm.service.name: web,
      com.docker.swarm.task: '', com.docker.swarm.task.id: <task of web>, com.docker.swarm.task.name: web.1.<task
        of web>}
    State: running
    HostConfig: {NetworkMode: bridge}
    NetworkSettings:
      Networks:
        front:
          IPAMConfig: {IPv4Address: <web@front>}
          Links: null
          Aliases: null
          MacAddress: <mac>
          DriverOpts: null
          GwPriority: 0
          NetworkID: <front>
          EndpointID: <id>
          Gateway: ''
          IPAddress: <web@front>
          IPPrefixLen: 16
          IPv6Gateway: ''
          GlobalIPv6Address: ''
          GlobalIPv6PrefixLen: 0
          DNSNames: null
    Mounts: {}
network on 1:
  200:
    Name: front
    Id: <front>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: null
      Config:
      - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Internal: false
    Attachable: true
    Ingress: false
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers:
      <container web>: {Name: web.1.<task of web>, EndpointID: <id>, MacAddress: <mac>, IPv4Address: <web@front>/16,
        IPv6Address: ''}
      <container mesh>: {Name: mesh.1.<task of mesh>, EndpointID: <id>, MacAddress: <mac>, IPv4Address: <mesh@front>/16,
        IPv6Address: ''}
      lb-front: {Name: front-endpoint, EndpointID: <id>, MacAddress: <mac>, IPv4Address: <other@front>/16,
        IPv6Address: ''}
    Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: {a: b}
    Peers: [10.92.0.1, 10.92.0.2]
networks on 1:
  200: {back: overlay swarm, ingress: overlay swarm, front: overlay swarm, host: host local, bridge: bridge
      local, docker_gwbridge: bridge local, none: null local}
ps on 1 network=front:
  200: [/mesh, /web]
ps on 1 network=back:
  200: []
ps on 1 network=ingress:
  200: [/mesh]
ps on 1 network=bridge:
  200: [/bare]
ps on 1 network=docker_gwbridge:
  200: []
ps on 1 is-task=true:
  200: [/bare, /mesh, /web]
ps on 1 is-task=false:
  200: []
ps on 1 label=com.docker.swarm.service.name=web:
  200: [/web]
ps on 1 label=tier:
  200: []
ps on 1 publish=8081:
  200: []
ps on 1 expose=7000:
  200: []
ps on 1 volume=/data:
  200: []
ps on 1 volume=/etc/hosts:
  200: []
ps direct:
  200:
  - Id: <container direct>
    Names: [/direct.1.<task of direct>]
    Image: localhost/parity:1
    ImageID: sha256:<id>
    Command: /task serve hello 7000
    Created: <int>
    Ports:
    - {IP: 0.0.0.0, PrivatePort: 7000, PublicPort: 8081, Type: tcp}
    - {IP: '::', PrivatePort: 7000, PublicPort: 8081, Type: tcp}
    Labels: {com.docker.swarm.node.id: <host2>, com.docker.swarm.service.id: <direct>, com.docker.swarm.service.name: direct,
      com.docker.swarm.task: '', com.docker.swarm.task.id: <task of direct>, com.docker.swarm.task.name: direct.1.<task
        of direct>}
    State: running
    HostConfig: {NetworkMode: bridge}
    NetworkSettings:
      Networks:
        front:
          IPAMConfig: {IPv4Address: <direct@front>}
          Links: null
          Aliases: null
          MacAddress: <mac>
          DriverOpts: null
          GwPriority: 0
          NetworkID: <front>
          EndpointID: <id>
          Gateway: ''
          IPAddress: <direct@front>
          IPPrefixLen: 16
          IPv6Gateway: ''
          GlobalIPv6Address: ''
          GlobalIPv6PrefixLen: 0
          DNSNames: null
    Mounts: {}
network on 2:
  200:
    Name: front
    Id: <front>
    Created: <str>
    Scope: swarm
    Driver: overlay
    EnableIPv4: true
    EnableIPv6: false
    IPAM:
      Driver: default
      Options: null
      Config:
      - {Subnet: <subnet@front>/16, Gateway: <gateway@front>}
    Internal: false
    Attachable: true
    Ingress: false
    ConfigFrom: {Network: ''}
    ConfigOnly: false
    Containers:
      <container direct>: {Name: direct.1.<task of direct>, EndpointID: <id>, MacAddress: <mac>, IPv4Address: <direct@front>/16,
        IPv6Address: ''}
      <container full>: {Name: full.1.<task of full>, EndpointID: <id>, MacAddress: <mac>, IPv4Address: <full@front>/16,
        IPv6Address: ''}
      lb-front: {Name: front-endpoint, EndpointID: <id>, MacAddress: <mac>, IPv4Address: <other@front>/16,
        IPv6Address: ''}
    Options: {com.docker.network.driver.overlay.vxlanid_list: <str>}
    Labels: {a: b}
    Peers: [10.92.0.1, 10.92.0.2]
networks on 2:
  200: {none: null local, host: host local, bridge: bridge local, ingress: overlay swarm, docker_gwbridge: bridge
      local, front: overlay swarm, back: overlay swarm}
ps on 2 network=front:
  200: [/direct, /full]
ps on 2 network=back:
  200: [/internal]
ps on 2 network=ingress:
  200: []
ps on 2 network=bridge:
  200: []
ps on 2 network=docker_gwbridge:
  200: []
ps on 2 is-task=true:
  200: [/direct, /full, /internal]
ps on 2 is-task=false:
  200: []
ps on 2 label=com.docker.swarm.service.name=web:
  200: []
ps on 2 label=tier:
  200: []
ps on 2 publish=8081:
  200: [/direct]
ps on 2 expose=7000:
  200: [/direct]
ps on 2 volume=/data:
  200: [/full]
ps on 2 volume=/etc/hosts:
  200: []
networks name=gwbridge:
  200: [docker_gwbridge]
networks name=swarm:
  200: []
networks driver=bridge:
  200: [bridge, docker_gwbridge]
networks scope=local:
  200: [bridge, docker_gwbridge, host, none]
verbose network:
  direct:
    VIP: <vip of direct@front>
    Ports: []
    LocalLBIndex: <int>
    Tasks:
    - Name: direct.1.<task of direct>
      EndpointID: <id>
      EndpointIP: <direct@front>
      Info: {Host IP: 10.92.0.2}
  full:
    VIP: <nil>
    Ports: []
    LocalLBIndex: <int>
    Tasks:
    - Name: full.1.<task of full>
      EndpointID: <id>
      EndpointIP: <full@front>
      Info: {Host IP: 10.92.0.2}
  mesh:
    VIP: <vip of mesh@front>
    Ports: []
    LocalLBIndex: <int>
    Tasks:
    - Name: mesh.1.<task of mesh>
      EndpointID: <id>
      EndpointIP: <mesh@front>
      Info: {Host IP: 10.92.0.1}
  web:
    VIP: <vip of web@front>
    Ports: []
    LocalLBIndex: <int>
    Tasks:
    - Name: web.1.<task of web>
      EndpointID: <id>
      EndpointIP: <web@front>
      Info: {Host IP: 10.92.0.1}
container events: [create, destroy, die, kill, start, stop]
die event:
- status: die
  id: <container web>
  from: localhost/parity:1
  Type: container
  Action: die
  Actor:
    ID: <container web>
    Attributes: {com.docker.swarm.node.id: <host1>, com.docker.swarm.service.id: <web>, com.docker.swarm.service.name: web,
      com.docker.swarm.task: '', com.docker.swarm.task.id: <task of web>, com.docker.swarm.task.name: web.1.<task
        of web>, execDuration: <str>, exitCode: '0', image: 'localhost/parity:1', name: web.1.<task of
        web>}
  scope: local
  time: <int>
  timeNano: <int>
network events:
  connect front:
    Type: network
    Action: connect
    Actor:
      ID: <front>
      Attributes: {container: <container web>, name: front, type: overlay}
    scope: local
    time: <int>
    timeNano: <int>
  disconnect front:
    Type: network
    Action: disconnect
    Actor:
      ID: <front>
      Attributes: {container: <container web>, name: front, type: overlay}
    scope: local
    time: <int>
    timeNano: <int>
