services name=web:
  200: [<web-2>, <web>]
services name=WEB:
  200: []
services name=eb:
  200: []
services name=web,name=db:
  200: [<db>, <web-2>, <web>]
services label=tier:
  200: [<web-2>, <web>]
services label=tier=a:
  200: [<web>]
services label=tier=:
  200: [<web-2>, <web>]
services label=tier=a,label=x:
  200: [<web>]
services label=tier=a,name=web-2:
  200: []
services id=_:
  200: []
services colour=red: 400 invalid filter 'colour'
services mode=global:
  200: []
services mode=replicated:
  200: [<db>, <web-2>, <web>]
services mode=other:
  200: []
services runtime=container:
  200: [<db>, <web-2>, <web>]
tasks name=web:
  200: [<task of web-2>, <task of web>]
tasks name=WEB:
  200: []
tasks name=eb:
  200: []
tasks name=web,name=db:
  200: [<task of db>, <task of web-2>, <task of web>]
tasks label=tier:
  200: [<task of web-2>, <task of web>]
tasks label=tier=a:
  200: [<task of web>]
tasks label=tier=:
  200: [<task of web-2>, <task of web>]
tasks label=tier=a,label=x:
  200: [<task of web>]
tasks label=tier=a,name=web-2:
  200: []
tasks id=_:
  200: []
tasks colour=red: 400 invalid filter 'colour'
tasks name=web.1:
  200: [<task of web>]
tasks service=web:
  200: [<task of web>]
tasks service=we: 404 service we not found
tasks service=web,service=db:
  200: [<task of db>, <task of web>]
tasks node=host1:
  200: []
tasks node=missing: 404 node missing not found
tasks desired-state=running:
  200: [<task of db>, <task of web-2>, <task of web>]
tasks desired-state=shutdown:
  200: []
tasks desired-state=other: '500 Invalid desired-state filter: ''other'''
secrets name=web:
  200: [<web-2>, <web>]
secrets name=WEB:
  200: [<web-2>, <web>]
secrets name=eb:
  200: []
secrets name=web,name=db:
  200: [<db>, <web-2>, <web>]
secrets label=tier:
  200: [<web-2>, <web>]
secrets label=tier=a:
  200: [<web>]
secrets label=tier=:
  200: [<web-2>, <web>]
secrets label=tier=a,label=x:
  200: [<web>]
secrets label=tier=a,name=web-2:
  200: []
secrets id=_:
  200: []
secrets colour=red: 400 invalid filter 'colour'
secrets names=web:
  200: [<web>]
secrets names=we:
  200: []
secrets names=WEB:
  200: [<web>]
configs name=web:
  200: [<web-2>, <web>]
configs name=WEB:
  200: [<web-2>, <web>]
configs name=eb:
  200: []
configs name=web,name=db:
  200: [<db>, <web-2>, <web>]
configs label=tier:
  200: [<web-2>, <web>]
configs label=tier=a:
  200: [<web>]
configs label=tier=:
  200: [<web-2>, <web>]
configs label=tier=a,label=x:
  200: [<web>]
configs label=tier=a,name=web-2:
  200: []
configs id=_:
  200: []
configs colour=red: 400 invalid filter 'colour'
configs names=web: 400 invalid filter 'names'
networks name=web:
  200: [web]
networks name=WEB:
  200: []
networks name=eb:
  200: []
networks name=web,name=db:
  200: [db, web]
networks label=tier:
  200: [web, web-2]
networks label=tier=a:
  200: [web]
networks label=tier=:
  200: []
networks label=tier=a,label=x:
  200: [web]
networks label=tier=a,name=web-2:
  200: []
networks id=_:
  200: []
networks colour=red: 400 invalid filter 'colour'
networks name=^web$:
  200: []
networks name=w.b:
  200: []
networks name=(:
  200: []
networks driver=overlay:
  200: [db, ingress, web, web-2]
networks driver=bridge:
  200: [bridge]
networks scope=swarm:
  200: [db, ingress, web, web-2]
networks scope=local:
  200: [bridge, host, none]
networks type=custom:
  200: [db, ingress, web, web-2]
networks type=builtin:
  200: [bridge, host, none]
networks type=other: '500 invalid filter: ''type''=''other'''
networks dangling=true,label=tier:
  200: [web, web-2]
networks dangling=false,label=tier:
  200: []
networks dangling=maybe: 400 invalid value for filter 'dangling', must be "true" (or "1"), or "false"
  (or "0")
nodes name=host:
  200: [<host1>, <host2>]
nodes name=host1:
  200: [<host1>]
nodes name=HOST1:
  200: []
nodes name=ost:
  200: []
nodes role=manager:
  200: [<host1>]
nodes role=worker:
  200: [<host2>]
nodes role=MANAGER:
  200: [<host1>]
nodes role=other: '500 Invalid role filter: ''other'''
nodes label=rack:
  200: [<host1>, <host2>]
nodes label=rack=r1:
  200: [<host1>]
nodes node.label=rack:
  200: []
nodes membership=accepted:
  200: [<host1>, <host2>]
nodes membership=pending:
  200: []
nodes membership=x: '500 Invalid membership filter: ''x'''
nodes colour=red: 400 invalid filter 'colour'
