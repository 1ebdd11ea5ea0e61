/* Holds the namespaces of a pod. With an argument it ends at once, as `pause -v` does in the checks of kubeadm. */
#include <signal.h>
#include <unistd.h>

static void end(int number) { _exit(0); }

int main(int count, char **arguments) {
    if (count > 1) return 0;
    signal(SIGTERM, end);
    signal(SIGINT, end);
    for (;;) pause();
}
