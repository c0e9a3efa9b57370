/* The removal of a drained node (docs/internals/scheduling.md): one partition, the leaving node A and another node B.
 *
 * The partition starts on either node, and may move in both directions. move.pml has the details of a move, which is
 * reduced here to its start, its copy, and its flip or cancellation. B may die, and may lose a copy that it has not
 * confirmed: as a source during a move, or as a new owner. A's copy is then the last one.
 *
 * A acts on a view that may be stale. Once it sees the drain, it closes itself to new data. If the cluster needs nothing
 * on it, it states that, with the revisions of the drain and of its view. The statement travels in a heartbeat, which may
 * be delayed or lost, and the leader's proposal may be delayed too. An operator may cancel the drain and begin another.
 *
 * A's disk is wiped when the removal commits, or at any later time. It must then hold nothing that the cluster needs. */
#define MUST(rule,e) assert((e)||0==rule)
#define A 0
#define B 1
#ifndef MOVES
#define MOVES 2
#endif
#ifndef DRAINS
#define DRAINS 2
#endif

/* The replicated state. drain is the revision at which A's drain began, or 0. moved is the last revision at which a
 * move began or ended; every move is to or from A. The target of a move is the node that is not the owner. */
byte revision = 1, drain, moved;
bit member = 1, owner, moving;

/* A's view of that state, and the drain for which A has closed itself. */
byte seen = 1, seenDrain, closed;
bit seenOwner, seenMoving;

bit queued, staged, old;  /* A's disk: an acknowledged record, a staged copy, and an old copy that still counts */
bit alive = 1, intact;    /* B runs; B has a complete copy */
bit differs;              /* B's copy is not what A sent, which only the audit detects */
bit confirmed, audited;   /* what A has learned about B's copy since the flip */

/* A heartbeat in flight, and a proposed removal. drainOf is 0 if there is none. */
typedef Statement { byte drainOf, asOf }
Statement beat, proposal;

bit released;             /* the operator has been told to delete A's data */
bit rejoined;
byte moves, drains;

/* With TARGET_REPORTS, A also reports while it is a target, and counts a staged copy only once its move has ended.
 * Agents before 0.8 do so, and only the comparison of revisions makes their reports safe. */
#if defined(TARGET_REPORTS)
#define RECEIVES (staged && !seenMoving)
#elif defined(STAGED_IGNORED)
#define RECEIVES seenMoving
#else
#define RECEIVES (staged || seenMoving)
#endif
#define NO_COPIES (seenOwner!=A && !RECEIVES && !old)
#define EMPTY (NO_COPIES && !queued)
/* The leader's own checks rely on the numbers in the heartbeat. With WRONG_DEPTH, these omit the queue. */
#ifdef WRONG_DEPTH
#define REPORTS_EMPTY NO_COPIES
#else
#define REPORTS_EMPTY EMPTY
#endif
#ifdef LEADER_ALONE
#define REMOVABLE REPORTS_EMPTY
#else
#define REMOVABLE (EMPTY && REPORTS_EMPTY)
#endif

#ifdef STAYS_OPEN
#define OPEN true
#else
#define OPEN (!closed)
#endif
#ifdef ANY_DRAIN
#define SAME_DRAIN (drain!=0)
#else
#define SAME_DRAIN (drain==proposal.drainOf)
#endif
#ifdef STALE_STATEMENT
#define NO_MOVE_SINCE true
#else
#define NO_MOVE_SINCE (moved<=proposal.asOf)
#endif
#ifdef UNAUDITED
#define REDUNDANT confirmed
#else
#define REDUNDANT (confirmed && audited)
#endif

inline clear(s) { s.drainOf=0; s.asOf=0 }
inline setMoving(to) { moving=to; revision++; moved=revision }

init {
 atomic { if :: owner=A :: owner=B; intact=1 fi; seenOwner=owner }
 do
 /* ---------- the operator ---------- */
 :: atomic { member && !drain && drains<DRAINS -> drains++; revision++; drain=revision; printf("FSM begins a drain\n") }
 :: atomic { member && drain -> revision++; drain=0; released=0; printf("FSM cancels the drain\n") }
 :: atomic { released -> printf("0 is wiped\n"); MUST(2, !queued); MUST(9, owner==B && intact && !differs); break }
 /* ---------- moves ---------- */
 :: atomic { member && !moving && moves<MOVES && (owner==A || !drain) -> moves++; setMoving(1);
    printf("FSM begins a move to %d\n",1-owner) }
 :: atomic { moving -> setMoving(0); printf("FSM cancels the move\n") }
 :: atomic { seenMoving && seenOwner==B && owner==B && OPEN && !staged && alive && intact -> staged=1;
    printf("0 stages a copy\n") }
 :: atomic { moving && owner==B && seen>=moved && staged && !old -> owner=A; staged=0; intact=0; setMoving(0);
    printf("FSM flips to 0\n") }
 :: atomic { moving && owner==A && seen>=moved && alive -> owner=B; old=1; intact=1; confirmed=0; audited=0; setMoving(0);
    if
    :: printf("FSM flips to 1\n")
    :: differs=1; printf("FSM flips to 1, whose copy differs\n")
    fi }
 /* ---------- B ---------- */
 :: atomic { alive -> alive=0; printf("1 dies\n") }
 :: atomic { !alive -> alive=1; printf("1 returns\n") }
 :: atomic { !alive && intact && (staged && moving || old && !confirmed) -> intact=0; printf("1 loses its copy\n") }
 /* ---------- A's data ---------- */
 :: atomic { OPEN && !queued -> queued=1; printf("0 acknowledges a record into its queue\n") }
 :: atomic { queued && (owner==A || alive && intact) -> queued=0; printf("0 delivers its queue\n") }
 :: atomic { staged && !moving && alive && intact -> staged=0; printf("0 deletes its staged copy, which the owner has\n") }
 :: atomic { old && !confirmed && alive && intact -> confirmed=1; printf("1 confirms its copy\n") }
 :: atomic { old && !audited && alive && intact && !differs -> audited=1; printf("0 passes the audit\n") }
 :: atomic { old && REDUNDANT -> old=0; printf("0 no longer counts its old copy\n") }
#ifdef OWNER_TIMES_OUT
 :: atomic { old && !alive -> old=0; printf("0 stops waiting for the dead owner\n") }
#endif
 /* ---------- the removal ---------- */
 :: atomic { member && seen<revision -> seen=revision; seenDrain=drain; seenOwner=owner; seenMoving=moving;
    printf("0 sees revision %d\n",seen) }
 :: atomic { seenDrain && closed!=seenDrain -> closed=seenDrain; printf("0 closes for drain %d\n",closed) }
 :: atomic { closed && !seenDrain -> closed=0; printf("0 reopens\n") }
 :: atomic { closed && closed==seenDrain && REMOVABLE -> beat.drainOf=closed; beat.asOf=seen;
    printf("0 reports that it is empty at revision %d\n",seen) }
 :: atomic { beat.drainOf -> proposal.drainOf=beat.drainOf; proposal.asOf=beat.asOf; clear(beat);
    printf("LEADER proposes the removal\n") }
 :: atomic { proposal.drainOf && member && owner!=A && !moving && SAME_DRAIN && NO_MOVE_SINCE ->
    member=0; drain=0; revision++; released=1; clear(proposal); printf("FSM removes 0\n") }
 :: atomic { !member && !rejoined -> member=1; rejoined=1; revision++;
#ifndef REJOINS_AS_RECEIVER
    drain=revision;
#endif
    printf("0 registers again\n") }
 od
}
