'1 x: create on host 1 front dns loopback-port':
  201:
    Id: <id>
    Warnings: []
'1 x: start': 204
1 after run x:
  state: running
  networks: {front: <x@front>}
  static address: false
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@front>/16]
    hosts: [<x@front>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s2-x.front]
    connect: [x <peer1@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s2-x.front]
    connect: [x <peer2@front>]
'2 x: connect local': 200
2 after connect x:
  state: running
  networks: {front: <x@front>, local: <x@local>}
  static address: false
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@front>/16, <x@local>/16]
    hosts: [<x@front>, <x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: [<vip@front>]
    other: []
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s2-x.front]
    connect: [x <peer1@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s2-x.front]
    connect: [x <peer2@front>]
'3 y: create on host 1 local dns port':
  201:
    Id: <id>
    Warnings: []
3 after create y:
  state: created
  networks: {local: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'4 x: disconnect front': 200
4 after disconnect x:
  state: running
  networks: {local: <x@local>}
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@local>/16]
    hosts: [<x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'5 x: pause': 204
'5 x: unpause': 204
5 after pause x:
  state: running
  networks: {local: <x@local>}
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@local>/16]
    hosts: [<x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'6 x: start': 204
6 after restart_engine x:
  state: running
  networks: {local: <x@local>}
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@local>/16]
    hosts: [<x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
6 after restart_engine y:
  state: created
  networks: {local: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'7 x: restart': 204
7 after restart x:
  state: running
  networks: {local: <x@local>}
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@local>/16]
    hosts: [<x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: []
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'8 y: start': 204
8 after start y:
  state: running
  networks: {local: <y@local>}
  ports: ['0.0.0.0:9005 host=y lan=y']
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: [x]
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'9 x: start': 204
'9 y: start': 204
9 after reboot x:
  state: running
  networks: {local: <x@local>}
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@local>/16]
    hosts: [<x@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: [y]
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
9 after reboot y:
  state: running
  networks: {local: <y@local>}
  ports: ['0.0.0.0:9005 host=y lan=y']
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: [x]
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
'10 x: connect s2-back': 200
'10 x: disconnect local': 200
10 after disconnect x:
  state: running
  networks: {s2-back: <x@back>}
  ports: ['127.0.0.1:9004 host=x lan=']
  inside:
    addresses: [<x@back>/24]
    hosts: [<x@back>]
    default routes: ['1']
    outside: [192.0.2.253]
    service: []
    other: []
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
'11 y: update':
  200: {Warnings: null}
11 after update y:
  state: running
  networks: {local: <y@local>}
  ports: ['0.0.0.0:9005 host=y lan=y']
  inside:
    addresses: [<y@local>/16]
    hosts: [<y@local>]
    default routes: ['1']
    outside: [192.0.2.253]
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
