update secrets: 200
update configs: 200
image:
  200: {Warnings: null}
scale:
  200: {Warnings: null}
pause: 200
activate: 200
events:
  secret create name=watched:
    Type: secret
    Action: create
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  secret update name=watched:
    Type: secret
    Action: update
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  secret remove name=watched:
    Type: secret
    Action: remove
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  config create name=watched:
    Type: config
    Action: create
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  config update name=watched:
    Type: config
    Action: update
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  config remove name=watched:
    Type: config
    Action: remove
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  network create name=watched:
    Type: network
    Action: create
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  network update name=watched:
    Type: network
    Action: update
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  network remove name=watched:
    Type: network
    Action: remove
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  service create name=watched:
    Type: service
    Action: create
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  service update image.new=localhost/parity:2 image.old=localhost/parity:1 name=watched:
    Type: service
    Action: update
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  service update name=watched replicas.new=1 replicas.old=0:
    Type: service
    Action: update
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  service remove name=watched:
    Type: service
    Action: remove
    Actor: {ID: <watched>}
    scope: swarm
    time: <int>
    timeNano: <int>
  node update availability.new=pause availability.old=active name=host1:
    Type: node
    Action: update
    Actor: {ID: <host1>}
    scope: swarm
    time: <int>
    timeNano: <int>
  node update availability.new=active availability.old=pause name=host1:
    Type: node
    Action: update
    Actor: {ID: <host1>}
    scope: swarm
    time: <int>
    timeNano: <int>
