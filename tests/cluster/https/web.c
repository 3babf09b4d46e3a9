/* A task behind a route: web PORT DELAY_MS [START_S [hostname]]. It listens after START_S, with the last
 * word only on its host name's address. It responds with its host name and the client's address after the
 * delay, echoes websocket messages after greeting with its name, and exits at once on SIGTERM.
 * With SECOND_PORT in the environment, it also listens there, and responds with the name "second".
 * With FAILS, it responds with status 500 to GET requests whose path begins with that value.
 * With DIES, it closes the connection of such a request without a response. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netinet/in.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ROTATE(x, n) ((x) << (n) | (x) >> (32 - (n)))

static char name[64];
static int delay_ms;

static void stop(int signal) { _exit(0); }

static void send_all(int fd, const void *data, size_t size) { send(fd, data, size, MSG_NOSIGNAL); }

static int receive(int fd, void *data, size_t size) { return !size || recv(fd, data, size, MSG_WAITALL) == size; }

static void read_header(const char *request, const char *start, char value[64]) {
    const char *found = strcasestr(request, start);
    value[0] = 0;
    if (found) sscanf(found + strlen(start), "%63s", value);
}

/* Base64 of the SHA-1 of the 24 characters of the key and the protocol's constant. */
static void compute_accept(const char *key, char accept[29]) {
    uint8_t text[128] = {[60] = 0x80, [126] = 480 >> 8, [127] = 480 & 255}, digest[21] = {0};
    uint32_t h[5] = {0x67452301, 0xEFCDAB89, 0x98BADCFE, 0x10325476, 0xC3D2E1F0}, w[80];
    memcpy(text, key, 24);
    memcpy(text + 24, "258EAFA5-E914-47DA-95CA-C5AB0DC85B11", 36);
    for (uint8_t *block = text; block < text + 128; block += 64) {
        uint32_t a = h[0], b = h[1], c = h[2], d = h[3], e = h[4];
        for (int i = 0; i < 80; i++) {
            if (i < 16) memcpy(&w[i], block + 4 * i, 4), w[i] = ntohl(w[i]);
            else w[i] = ROTATE(w[i - 3] ^ w[i - 8] ^ w[i - 14] ^ w[i - 16], 1);
            uint32_t f = i < 20   ? ((b & c) | (~b & d)) + 0x5A827999
                         : i < 40 ? (b ^ c ^ d) + 0x6ED9EBA1
                         : i < 60 ? ((b & c) | (b & d) | (c & d)) + 0x8F1BBCDC
                                  : (b ^ c ^ d) + 0xCA62C1D6;
            uint32_t next = ROTATE(a, 5) + f + e + w[i];
            e = d, d = c, c = ROTATE(b, 30), b = a, a = next;
        }
        h[0] += a, h[1] += b, h[2] += c, h[3] += d, h[4] += e;
    }
    for (int i = 0; i < 20; i++) digest[i] = h[i / 4] >> (24 - i % 4 * 8);
    for (int i = 0; i < 27; i++) {
        int bit = 6 * i, pair = digest[bit / 8] << 8 | digest[bit / 8 + 1];
        accept[i] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"[pair >> (10 - bit % 8) & 63];
    }
    strcpy(accept + 27, "=");
}

static void echo_frames(int fd, const char *key) {
    char accept[29], response[256];
    uint8_t mask[4], frame[130];
    compute_accept(key, accept);
    send_all(fd, response, sprintf(response,
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        "Sec-WebSocket-Accept: %s\r\n\r\n\x81%c%s", accept, (int)strlen(name), name));
    while (receive(fd, frame, 2) && receive(fd, mask, 4) && receive(fd, frame + 2, frame[1] &= 127)) {
        for (int i = 0; i < frame[1]; i++) frame[2 + i] ^= mask[i % 4];
        send_all(fd, frame, 2 + frame[1]);
    }
}

static void *serve(void *argument) {
    int fd = (intptr_t)argument;
    char request[4096], value[64], response[512], *end;
    for (size_t size = 0;;) {
        ssize_t received = read(fd, request + size, sizeof request - 1 - size);
        if (received <= 0) break;
        request[size += received] = 0;
        read_header(request, "\ncontent-length:", value);
        if (!(end = strstr(request, "\r\n\r\n")) || request + size < end + 4 + atoi(value)) continue;
        read_header(request, "\nsec-websocket-key:", value);
        if (value[0]) {
            echo_frames(fd, value);
            break;
        }
        if (delay_ms) usleep(1000 * delay_ms);
        read_header(request, "\nx-forwarded-for:", value);
        const char *fails = getenv("FAILS"), *dies = getenv("DIES");
        if (dies && !strncmp(request + 4, dies, strlen(dies))) break;
        const char *status = fails && !strncmp(request + 4, fails, strlen(fails)) ? "500 Error" : "200 OK";
        send_all(fd, response, sprintf(response, "HTTP/1.1 %s\r\nContent-Length: %zu\r\n\r\n%s %s\n",
                                       status, strlen(name) + strlen(value) + 2, name, value));
        size = 0;
    }
    close(fd);
    return NULL;
}

/* A static program has no resolver. */
static int find_own_address(struct in_addr *address) {
    char line[256], text[64];
    FILE *hosts = fopen("/etc/hosts", "r");
    while (hosts && fgets(line, sizeof line, hosts))
        if (strstr(line, name) && sscanf(line, "%63s", text) == 1 && inet_aton(text, address)) return 1;
    return 0;
}

int main(int count, char **arguments) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(arguments[1]))};
    delay_ms = atoi(arguments[2]);
    gethostname(name, sizeof name - 1);
    signal(SIGTERM, stop);
    puts("web is starting");
    fflush(stdout);
    if (!address.sin_port) return 3;
    if (count > 3) sleep(atoi(arguments[3]));
    if (count > 4 && !find_own_address(&address.sin_addr)) return 2;
    if (getenv("SECOND_PORT") && !fork()) {
        address.sin_port = htons(atoi(getenv("SECOND_PORT")));
        strcpy(name, "second");
    }
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 1024)) return 1;
    for (pthread_t thread;;) {
        intptr_t fd = accept(listener, NULL, NULL);
        if (fd >= 0 && !pthread_create(&thread, NULL, serve, (void *)fd)) pthread_detach(thread);
    }
}
