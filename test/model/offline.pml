/* Services without controllers (docs/internals/services.md): one partition, its owner A and another node B.
 *
 * The partition may move from A to B, or an operator may replace it on B while A is cut off or down. Either host may
 * reboot, its service may crash, and its view may be stale. move.pml has the details of a move, which is reduced here to
 * its freeze, its flip and its revocation.
 *
 * With GATE, the service keeps its unit, and systemd starts it without the agent. A standby then runs in that unit too.
 *
 * Two servers may run only after a replacement, and only until A has heard of it. No copy with an acknowledged write is
 * deleted unless the owner's copy has that write. */
#define MUST(rule,e) assert((e)||0==rule)
#define A 0
#define B 1

bit owner, granted, replaced;       /* the replicated state */
bit linked = 1;                     /* the two hosts reach each other */
bit exists[2], runs[2];
bit served[2], frozen[2], yielded;  /* the durable record of each copy; only A can yield */
bit view[2];                        /* the owner in each agent's cached view */
bit heard;                          /* A has been told of the replacement */
bit gate[2];                        /* the unit may start without the agent */
bit passed[2];                      /* the gate has let a start pass, whose server does not run yet */
bit standby, permit;                /* B runs a standby; its agent has allowed one start through the closed gate */
byte data[2], acked, writes;        /* sets of writes */

#ifdef STARTS_FROZEN
#define UNFROZEN(n) true
#else
#define UNFROZEN(n) (!frozen[n])
#endif
#ifdef STARTS_UNSERVED
#define OWNED(n) (n==B || view[n]==n)
#else
#define OWNED(n) (served[n] && view[n]==n)
#endif
#define WITNESS (linked && view[B]==B && view[A]==A)
#ifdef STARTS_UNASKED
#define ASKED(n) true
#else
#define ASKED(n) (n==B || !WITNESS)
#endif

#ifdef GATE_UNASKED
#define GATE_ASKED(n) true
#else
#define GATE_ASKED(n) (n==B || !WITNESS)
#endif

inline check() {
  MUST(1, !(runs[A] && runs[B]) || replaced);
  MUST(1, !(runs[A] && heard));
  MUST(2, (acked & ~(data[A] | data[B])) == 0)
}
inline start(n) { runs[n]=1; served[n]=1; check() }
/* Stopping a unit also cancels its start. */
inline close(n) { gate[n]=0; passed[n]=0 }

proctype Node(bit n) {
 do
 :: atomic { runs[n] && writes<2 -> data[n]=data[n]|(1<<writes); acked=acked|(1<<writes); writes++;
    printf("%d acknowledges a write\n",n) }
 :: atomic { runs[n] -> runs[n]=0; printf("%d loses its service, or reboots\n",n) }
 :: atomic { view[n]!=owner -> view[n]=owner; printf("%d caches the owner\n",n) }
 :: atomic { exists[n] && !runs[n] && !frozen[n] && owner==n -> printf("%d starts after a linearizable read\n",n);
    start(n) }
 :: atomic { exists[n] && !runs[n] && OWNED(n) && UNFROZEN(n) && !(n==A && yielded) && ASKED(n) ->
    printf("%d starts without the controllers\n",n); MUST(1, n==B || !WITNESS); start(n) }
#ifdef GATE
 :: atomic { exists[n] && served[n] && !frozen[n] && !(n==A && yielded) && !gate[n] -> gate[n]=1;
    printf("%d opens its gate\n",n) }
 :: atomic { gate[n] && !runs[n] && !passed[n] && (owner==n || GATE_ASKED(n)) -> passed[n]=1;
    printf("%d passes its gate\n",n); MUST(1, n==B || owner==A || !WITNESS) }
 :: atomic { passed[n] && !runs[n] -> passed[n]=0; printf("%d is started by systemd\n",n); start(n) }
#endif
 od
}

init {
 atomic { exists[A]=1; runs[A]=1; served[A]=1; run Node(A); run Node(B) }
 do
 :: atomic { linked=!linked; printf("0 reaches its peer: %d\n",linked) }
 /* ---------- a move ---------- */
 :: atomic { owner==A && !granted && !frozen[A] -> granted=1; frozen[A]=1; runs[A]=0; printf("0 freezes\n");
#ifndef GATE_LEFT_OPEN
    close(A)
#endif
    }
#ifdef GATE
 :: atomic { owner==A && !standby && !permit && !exists[B] -> permit=1; printf("1 starts a standby\n") }
 :: atomic { permit && !standby && !exists[B] -> standby=1;
#ifndef PERMIT_REUSED
    permit=0;
#endif
    }
 :: atomic { standby && !exists[B] -> standby=0; printf("1 loses its standby\n");
    /* Restart= would run Redis without replicaof. */
    if
    :: permit -> printf("1 is restarted as a primary\n"); start(B)
    :: else
    fi }
#endif
 :: atomic { granted && frozen[A] && !exists[B] -> exists[B]=1; data[B]=data[A]; printf("1 has the copy\n") }
 :: atomic { granted && exists[B] -> granted=0; owner=B; printf("FSM flips\n") }
 :: atomic { granted -> granted=0; exists[B]=0; runs[B]=0; data[B]=0; printf("FSM revokes the handoff\n"); check() }
 :: atomic { frozen[A] && !granted && owner==A -> frozen[A]=0; printf("0 thaws\n") }
 :: atomic { exists[A] && owner==B && !replaced && served[B] -> exists[A]=0; data[A]=0;
    printf("0 reclaims its copy\n"); check() }
 /* ---------- a replacement ---------- */
 :: atomic { owner==A && !granted -> owner=B; replaced=1; exists[B]=1; data[B]=0; printf("FSM replaces the partition\n") }
 :: atomic { WITNESS && !frozen[A] -> runs[A]=0; heard=1; printf("0 hears of the new owner from a peer\n");
#ifndef YIELD_FORGOTTEN
    yielded=1;
#endif
#ifndef YIELD_LEAVES_GATE
    close(A);
#endif
    check() }
#ifdef YIELD_REOPENED
 :: atomic { exists[A] && yielded && view[A]==A -> printf("0 starts from its stale view\n"); start(A) }
#endif
 :: atomic { exists[A] && replaced -> runs[A]=0; exists[A]=0; heard=1; close(A); printf("0 quarantines its copy\n");
#ifdef REPLACED_DELETED
    data[A]=0;
#endif
    check() }
 od
}
