'secrets: create plain':
  201: {ID: <plain>}
'secrets: create templated':
  201: {ID: <templated>}
'secrets: create duplicate': '409 rpc error: code = AlreadyExists desc = secret plain already exists'
'secrets: create empty': '400 rpc error: code = InvalidArgument desc = secret data must be larger than
  0 and less than 512000 bytes'
'secrets: create invalid name': '400 rpc error: code = InvalidArgument desc = invalid name, only 64 [a-zA-Z0-9-_.]
  characters allowed, and the start and end character must be [a-zA-Z0-9]'
'secrets: create large': '400 rpc error: code = InvalidArgument desc = secret data must be larger than
  0 and less than 512000 bytes'
'secrets: create oversized': '400 rpc error: code = InvalidArgument desc = secret data must be larger
  than 0 and less than 512000 bytes'
'secrets: update Labels': 200
'secrets: update Data': '400 rpc error: code = InvalidArgument desc = only updates to Labels are allowed'
'secrets: update Name': '400 rpc error: code = InvalidArgument desc = only updates to Labels are allowed'
'secrets: inspect templated':
  200:
    ID: <templated>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: templated
      Labels: {c: d}
      Templating: {Name: golang}
'secrets: inspect plain':
  200:
    ID: <plain>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: plain
      Labels: {}
'secrets: reference':
  200:
    Name: secrets
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        Secrets:
        - File: {Name: file, UID: '', GID: '', Mode: 0}
          SecretID: <plain>
          SecretName: plain
        Isolation: default
      ForceUpdate: 0
      Runtime: container
    Mode:
      Replicated: {Replicas: 0}
'secrets: remove in use': '400 rpc error: code = InvalidArgument desc = secret ''plain'' is in use by
  the following service: secrets'
'secrets: remove': 204
'configs: create plain':
  201: {ID: <plain>}
'configs: create templated':
  201: {ID: <templated>}
'configs: create duplicate': '409 rpc error: code = AlreadyExists desc = config plain already exists'
'configs: create empty': '400 rpc error: code = InvalidArgument desc = config data must be larger than
  0 and less than 1024000 bytes'
'configs: create invalid name': '400 rpc error: code = InvalidArgument desc = invalid name, only 64 [a-zA-Z0-9-_.]
  characters allowed, and the start and end character must be [a-zA-Z0-9]'
'configs: create large':
  201: {ID: <large>}
'configs: create oversized': '400 rpc error: code = InvalidArgument desc = config data must be larger
  than 0 and less than 1024000 bytes'
'configs: update Labels': 200
'configs: update Data': '400 rpc error: code = InvalidArgument desc = only updates to Labels are allowed'
'configs: update Name': '400 rpc error: code = InvalidArgument desc = only updates to Labels are allowed'
'configs: inspect templated':
  200:
    ID: <templated>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: templated
      Labels: {c: d}
      Data: aGVsbG8K
      Templating: {Name: golang}
'configs: inspect plain':
  200:
    ID: <plain>
    Version: {Index: <int>}
    CreatedAt: <time>
    UpdatedAt: <time>
    Spec:
      Name: plain
      Labels: {}
      Data: aGVsbG8K
'configs: reference':
  200:
    Name: configs
    Labels: {}
    TaskTemplate:
      ContainerSpec:
        Image: localhost/parity:1
        Command: [/task, serve, hello, '7000']
        Configs:
        - File: {Name: file, UID: '', GID: '', Mode: 0}
          ConfigID: <plain>
          ConfigName: plain
        Isolation: default
      ForceUpdate: 0
      Runtime: container
    Mode:
      Replicated: {Replicas: 0}
'configs: remove in use': '400 rpc error: code = InvalidArgument desc = config ''plain'' is in use by
  the following service: configs'
'configs: remove': 204
