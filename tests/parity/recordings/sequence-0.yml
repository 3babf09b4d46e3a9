'1 x: create on host 2 front s0-back dns':
  201:
    Id: <id>
    Warnings: []
'1 x: start': 204
1 after run x:
  state: running
  networks: {front: <x@front>, s0-back: <x@back>}
  static address: false
  ports: []
  inside:
    addresses: [<x@back>/24, <x@front>/16]
    hosts: [<x@back>, <x@front>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer1@front>]
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer2@front>]
'2 x: connect local': 200
2 after connect x:
  state: running
  networks: {front: <x@front>, local: <x@local>, s0-back: <x@back>}
  static address: false
  ports: []
  inside:
    addresses: [<x@back>/24, <x@front>/16, <x@local>/16]
    hosts: [<x@back>, <x@front>, <x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer1@front>]
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer2@front>]
'3 x: remove': 204
3 after remove x:
  state: absent
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
'4 y: create on host 2 local alias ip hostname':
  201:
    Id: <id>
    Warnings: []
'4 y: start': 204
4 after run y:
  state: running
  networks: {local: <y@local>}
  ports: []
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  other host:
    name: []
    alias: []
    hostname: []
  same host:
    name: []
    alias: []
    hostname: []
'5 y: connect front': 200
5 after connect y:
  state: running
  networks: {front: <y@front>, local: <y@local>}
  static address: true
  ports: []
  inside:
    addresses: [<y@front>/16, <y@local>/16]
    hosts: [<y@front>, <y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  other host:
    name: [<y@front>]
    alias: [<y@front>]
    hostname: [<y@front>]
    reverse: [s0-y.front]
    connect: [y <peer1@front>]
  same host:
    name: [<y@front>]
    alias: [<y@front>]
    hostname: [<y@front>]
    reverse: [s0-y.front]
    connect: [y <peer2@front>]
'6 y: start': 204
6 after restart_engine x:
  state: absent
  other host:
    name: []
    alias: [<y@front>]
  same host:
    name: []
    alias: [<y@front>]
6 after restart_engine y:
  state: running
  networks: {front: <y@front>, local: <y@local>}
  static address: true
  ports: []
  inside:
    addresses: [<y@front>/16, <y@local>/16]
    hosts: [<y@front>, <y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  other host:
    name: [<y@front>]
    alias: [<y@front>]
    hostname: [<y@front>]
    reverse: [s0-y.front]
    connect: [y <peer1@front>]
  same host:
    name: [<y@front>]
    alias: [<y@front>]
    hostname: [<y@front>]
    reverse: [s0-y.front]
    connect: [y <peer2@front>]
'7 y: disconnect front': 200
7 after disconnect y:
  state: running
  networks: {local: <y@local>}
  ports: []
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  other host:
    name: []
    alias: []
    hostname: []
  same host:
    name: []
    alias: []
    hostname: []
'8 x: create on host 2 front ip always port':
  201:
    Id: <id>
    Warnings: []
'8 x: start': 204
8 after run x:
  state: running
  networks: {front: <x@front>}
  static address: true
  ports: ['0.0.0.0:9000 host=x lan=x']
  inside:
    addresses: [<x@front>/16]
    hosts: [<x@front>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer1@front>]
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer2@front>]
'9 y: start': 204
9 after reboot x:
  state: running
  networks: {front: <x@front>}
  static address: true
  ports: ['0.0.0.0:9000 host=x lan=x']
  inside:
    addresses: [<x@front>/16]
    hosts: [<x@front>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer2@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s0-x.front]
    connect: [x <peer1@front>]
9 after reboot y:
  state: running
  networks: {local: <y@local>}
  ports: []
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  same host:
    name: []
    alias: []
    hostname: []
  other host:
    name: []
    alias: []
    hostname: []
'10 y: pause': 204
'10 y: unpause': 204
10 after pause y:
  state: running
  networks: {local: <y@local>}
  ports: []
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  same host:
    name: []
    alias: []
    hostname: []
  other host:
    name: []
    alias: []
    hostname: []
'11 y: remove': 204
'11 y: clone':
  201:
    Id: <id>
    Warnings: []
'11 y: start': 204
11 after clone y:
  state: running
  networks: {local: <y@local>}
  ports: []
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  same host:
    name: []
    alias: []
    hostname: []
  other host:
    name: []
    alias: []
    hostname: []
'12 x: remove': 204
'12 y: remove': 204
12 after network removal: 404
