'1 y: create on host 1 front s1-back dns hostname all-ports':
  201:
    Id: <id>
    Warnings: []
'1 y: start': 204
1 after run y:
  state: running
  networks: {front: <y@front>, s1-back: <y@back>}
  static address: false
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24, <y@front>/16]
    hosts: [<y@back>, <y@front>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer1@front>]
  other host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer2@front>]
'2 y: connect local': 200
2 after connect y:
  state: running
  networks: {front: <y@front>, local: <y@local>, s1-back: <y@back>}
  static address: false
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24, <y@front>/16, <y@local>/16]
    hosts: [<y@back>, <y@front>, <y@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer1@front>]
  other host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer2@front>]
'3 y: disconnect local': 200
3 after connect y:
  state: running
  networks: {front: <y@front>, s1-back: <y@back>}
  static address: false
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24, <y@front>/16]
    hosts: [<y@back>, <y@front>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer1@front>]
  other host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer2@front>]
'4 x: create on host 1 bridge alias ip always':
  201:
    Id: <id>
    Warnings: []
'4 x: start': 204
4 after run x:
  state: running
  networks: {bridge: <x@bridge>}
  ports: []
  inside:
    addresses: [<x@bridge>/24]
    hosts: [<x@bridge>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'5 y: remove': 204
'5 y: clone':
  201:
    Id: <id>
    Warnings: []
'5 y: start': 204
5 after clone y:
  state: running
  networks: {front: <y@front>, s1-back: <y@back>}
  static address: false
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24, <y@front>/16]
    hosts: [<y@back>, <y@front>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer1@front>]
  other host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer2@front>]
'6 y: start': 204
6 after restart_engine x:
  state: running
  networks: {bridge: <x@bridge>}
  ports: []
  inside:
    addresses: [<x@bridge>/24]
    hosts: [<x@bridge>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
6 after restart_engine y:
  state: running
  networks: {front: <y@front>, s1-back: <y@back>}
  static address: false
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24, <y@front>/16]
    hosts: [<y@back>, <y@front>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer1@front>]
  other host:
    name: [<y@front>]
    alias: []
    hostname: [<y@front>]
    reverse: [s1-y.front]
    connect: [y <peer2@front>]
'7 x: connect front': 200
'7 x: disconnect front': 200
7 after disconnect x:
  state: running
  networks: {bridge: <x@bridge>}
  ports: []
  inside:
    addresses: [<x@bridge>/24]
    hosts: [<x@bridge>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'8 y: disconnect front': 200
8 after disconnect y:
  state: running
  networks: {s1-back: <y@back>}
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24]
    hosts: [<y@back>]
    default routes: ['1']
    outside: [192.0.2.253]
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
'9 y: start': 204
9 after reboot x:
  state: running
  networks: {bridge: <x@bridge>}
  ports: []
  inside:
    addresses: [<x@bridge>/24]
    hosts: [<x@bridge>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
9 after reboot y:
  state: running
  networks: {s1-back: <y@back>}
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24]
    hosts: [<y@back>]
    default routes: ['1']
    outside: [192.0.2.253]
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
'10 y: pause': 204
'10 y: unpause': 204
10 after pause y:
  state: running
  networks: {s1-back: <y@back>}
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24]
    hosts: [<y@back>]
    default routes: ['1']
    outside: [192.0.2.253]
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
'11 x: update':
  200: {Warnings: null}
11 after update x:
  state: running
  networks: {bridge: <x@bridge>}
  ports: []
  inside:
    addresses: [<x@bridge>/24]
    hosts: [<x@bridge>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: []
    other: []
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
'12 x: remove': 204
'12 y: remove': 204
12 after network removal: 404
