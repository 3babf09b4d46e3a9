'1 y: create on host 1 front always random-port':
  201:
    Id: <id>
    Warnings: []
1 after create y:
  state: created
  networks: {front: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'2 y: connect local': 200
'2 y: disconnect local': 200
2 after disconnect y:
  state: created
  networks: {front: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'3 x: create on host 1 front always all-ports':
  201:
    Id: <id>
    Warnings: []
'3 x: start': 204
3 after run x:
  state: running
  networks: {front: <x@front>}
  static address: false
  ports: ['0.0.0.0:random host=x lan=x']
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
    reverse: [s3-x.front]
    connect: [x <peer1@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer2@front>]
'4 x: connect s3-back': 200
4 after connect x:
  state: running
  networks: {front: <x@front>, s3-back: <x@back>}
  static address: false
  ports: ['0.0.0.0:random host=x lan=x']
  inside:
    addresses: [<x@back>/24, <x@front>/16]
    hosts: [<x@back>, <x@front>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer1@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer2@front>]
'5 y: connect local': 200
5 after connect y:
  state: created
  networks: {front: '', local: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
6 after restart_engine x:
  state: running
  networks: {front: <x@front>, s3-back: <x@back>}
  static address: false
  ports: ['0.0.0.0:random host=x lan=x']
  inside:
    addresses: [<x@back>/24, <x@front>/16]
    hosts: [<x@back>, <x@front>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer1@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer2@front>]
6 after restart_engine y:
  state: created
  networks: {front: '', local: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'7 y: connect s3-back': 200
7 after connect y:
  state: created
  networks: {front: '', local: '', s3-back: ''}
  same host:
    name: []
    alias: []
  other host:
    name: []
    alias: []
'8 x: connect local': 200
8 after connect x:
  state: running
  networks: {front: <x@front>, local: <x@local>, s3-back: <x@back>}
  static address: false
  ports: ['0.0.0.0:random host=x lan=x']
  inside:
    addresses: [<x@back>/24, <x@front>/16, <x@local>/16]
    hosts: [<x@back>, <x@front>, <x@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer1@front>]
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer2@front>]
9 after reboot x:
  state: running
  networks: {front: <x@front>, local: <x@local>, s3-back: <x@back>}
  static address: false
  ports: ['0.0.0.0:random host=x lan=x']
  inside:
    addresses: [<x@back>/24, <x@front>/16, <x@local>/16]
    hosts: [<x@back>, <x@front>, <x@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer2@front>]
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer1@front>]
9 after reboot y:
  state: created
  networks: {front: '', local: '', s3-back: ''}
  other host:
    name: []
    alias: []
  same host:
    name: []
    alias: []
'10 x: restart': 204
10 after restart x:
  state: running
  networks: {front: <x@front>, local: <x@local>, s3-back: <x@back>}
  static address: false
  ports: ['0.0.0.0:random host=x lan=x']
  inside:
    addresses: [<x@back>/24, <x@front>/16, <x@local>/16]
    hosts: [<x@back>, <x@front>, <x@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: []
  other host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer2@front>]
  same host:
    name: [<x@front>]
    alias: []
    reverse: [s3-x.front]
    connect: [x <peer1@front>]
'11 y: start': 204
11 after start y:
  state: running
  networks: {front: <y@front>, local: <y@local>, s3-back: <y@back>}
  static address: false
  ports: ['0.0.0.0:random host=y lan=y']
  inside:
    addresses: [<y@back>/24, <y@front>/16, <y@local>/16]
    hosts: [<y@back>, <y@front>, <y@local>]
    default routes: ['1']
    outside: [192.0.2.254]
    service: [<vip@front>]
    other: [x]
  other host:
    name: [<y@front>]
    alias: []
    reverse: [s3-y.front]
    connect: [y <peer2@front>]
  same host:
    name: [<y@front>]
    alias: []
    reverse: [s3-y.front]
    connect: [y <peer1@front>]
'12 x: remove': 204
'12 y: remove': 204
12 after network removal: 404
