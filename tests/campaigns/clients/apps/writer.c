/* Writes with hiredis. ../writers.py describes the environment, the input and the output. */
#include <hiredis/hiredis.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

/* Frees the reply, and prints the error if there is one. */
static bool succeeded(redisContext *context, redisReply *reply)
{
    bool is_ok = reply != NULL && reply->type != REDIS_REPLY_ERROR;
    if (!is_ok) {
        puts(reply != NULL ? reply->str : context->errstr);
    }
    freeReplyObject(reply);
    return is_ok;
}

int main(void)
{
    const char *password = getenv("PASSWORD");
    redisContext *context = NULL;
    int number;

    signal(SIGPIPE, SIG_IGN);
    setlinebuf(stdout);
    printf("%d.%d.%d\n", HIREDIS_MAJOR, HIREDIS_MINOR, HIREDIS_PATCH);
    while (scanf("%d", &number) == 1) {
        bool is_ready = true;
        if (context == NULL) {
            context = redisConnect("127.0.0.1", 6380);
            is_ready = !*password || succeeded(context, redisCommand(context, "AUTH %s", password));
        }
        if (is_ready && succeeded(context, redisCommand(context, "RPUSH %s %d", getenv("KEY"), number))) {
            puts("ok");
        } else {
            redisFree(context);
            context = NULL;
        }
    }
    return 0;
}
