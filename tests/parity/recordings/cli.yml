network create -d overlay --attachable open:
  exit code: 0
  output: [<id>]
network create -d overlay closed:
  exit code: 0
  output: [<id>]
run --rm --network open localhost/parity:1 /bin/sh -c false:
  exit code: 1
  output: []
run --rm --network closed localhost/parity:1 /bin/sh -c true:
  exit code: 125
  output: ['docker: Error response from daemon: failed to set up container networking: Could not attach
      to network closed: rpc error: code = PermissionDenied desc = network closed not manually attachable',
    Run 'docker run --help' for more information]
run --rm --network missing localhost/parity:1 /bin/sh -c true:
  exit code: 125
  output: ['docker: Error response from daemon: failed to set up container networking: Could not attach
      to network missing: rpc error: code = NotFound desc = network missing not found', Run 'docker run
      --help' for more information]
service create -d --no-resolve-image --name web --replicas 0 -p 80:80 --network closed localhost/parity:1:
  exit code: 0
  output: [<id>]
service update -d --env-add A=b --restart-max-attempts 2 web:
  exit code: 0
  output: [web]
service inspect --pretty web:
  exit code: 0
  output: ['ID: <id>', 'Name: web', 'Service Mode: Replicated', ' Replicas: 0', 'Placement:', 'UpdateConfig:',
    ' Parallelism: 1', ' On failure: pause', ' Monitoring Period: 5s', ' Max failure ratio: 0', ' Update
      order: stop-first', 'RollbackConfig:', ' Parallelism: 1', ' On failure: pause', ' Monitoring Period:
      5s', ' Max failure ratio: 0', ' Rollback order: stop-first', 'ContainerSpec:', ' Image: localhost/parity:1',
    ' Env: A=b ', ' Init: false', 'Resources:', 'Networks: closed ', 'Endpoint Mode: vip', 'Ports:', ' PublishedPort
      = 80', ' Protocol = tcp', ' TargetPort = 80', ' PublishMode = ingress ']
service ps missing:
  exit code: 1
  output: ['no such service: missing']
inspect --format {{.Spec.Name}} web:
  exit code: 0
  output: [web]
node ls --format {{.Hostname}},{{.Status}},{{.Availability}},{{.ManagerStatus}},{{.TLSStatus}}:
  exit code: 0
  output: ['host1,Ready,Active,Leader,Ready', 'host2,Ready,Active,,Ready']
swarm join-token worker:
  exit code: 0
  output: ['To add a worker to this swarm, run the following command:', ' docker swarm join --token <token>
      10.92.0.1:2377']
service rm web missing:
  exit code: 1
  output: [web, 'Error response from daemon: service missing not found']
