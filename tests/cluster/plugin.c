/* A managed volume and log plugin: one response fits every call of the engine. */
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static const char BODY[] =
    "{\"Mountpoint\":\"/data\",\"Volume\":{\"Name\":\"remote\"},\"Capabilities\":{\"Scope\":\"local\"}}";

int main(void) {
    signal(SIGTERM, _exit); /* process 1 has no default handler */
    struct sockaddr_un address = {AF_UNIX, "/run/docker/plugins/plugin.sock"};
    int server = socket(AF_UNIX, SOCK_STREAM, 0);
    if (bind(server, (struct sockaddr *)&address, sizeof address) || listen(server, 16))
        return 1;
    for (;;) {
        char request[4096];
        int client = accept(server, NULL, NULL);
        if (read(client, request, sizeof request) > 0)
            dprintf(client, "HTTP/1.0 200 OK\r\nContent-Length: %zu\r\n\r\n%s", sizeof BODY - 1, BODY);
        while (read(client, request, sizeof request) > 0) {
        }
        close(client);
    }
}
