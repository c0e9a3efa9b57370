/* The rollback after a failed start (fsm/revert.go, transfer/dest_failedstart.go). move.pml includes it with FAILED_START.
 *
 * B's service may fail to start up to FAILS times on the copy of move 1. A start that fails may have acknowledged
 * writes, and may destroy the copy. Only B's own writes may be lost, and only if the start destroyed them or an
 * operator accepted it. Grants do not advance the epoch here, so more delayed reports apply than in the product. */
#ifndef FAILS
#define FAILS 1
#endif
#define ARRIVED (up[1] && ex[1] && bel[1] && fresh)
#define REVERTIBLE (owner==1 && endk[1]==1 && flips==1 && !opened)

bit openedSent;                     /* ReportOpened of B is in the network */
byte failedSent[14];                /* ReportOpenFailed by expected epoch: the state of the files */
byte strandEpoch, failures;

inline without_move() {
  if :: mv!=0 -> endk[mv]=3 :: else fi;
  mv=0; target=NONE; hn=0; live=0; nn=0; epoch++
}
inline revert() {
  owner=0; endk[1]=4; failure=RETURNED; printf("FSM reverts move 1\n")
}
inline apply_report(e) {
  printf("FSM ReportOpenFailed(epoch %d) files %d\n",e,failedSent[e]);
  without_move(); failure=STRANDED;
  if
#ifdef REVERT_CHANGED
  :: true -> revert()
#endif
  :: failedSent[e]==UNCHANGED -> revert()
  :: failedSent[e]==EXTENDED && mctr<MM -> mctr++; mv=mctr; msrc[mv]=1; mdst[mv]=0; target=0
  :: else
  fi;
  CHECK
}

proctype FailedStart() {
 byte e;
 do
 /* ---------- destination ---------- */
 :: atomic { ARRIVED && !stranded && !started && fz[1]==0 -> started=1; openedSent=1; printf("1 has started\n") }
 :: atomic { ARRIVED && !stranded && !started && fz[1]==0 && cst[1]==0 && REVERTIBLE && failures<FAILS && !calm ->
    failures++; recorded=0; strandEpoch=epoch;
    if
    :: stranded=(lg[1]==ml[1] -> UNCHANGED : (TRUNC(lg[1],LEN(ml[1]))==ml[1] -> EXTENDED : DAMAGED))
    :: !openedSent -> stranded=DAMAGED; lg[1]=0; du[1]=0; hw[1]=0; acked=acked&RECORDS(ml[1]);
       IF_VOLATILE(guarded=0; acked=acked&RECORDS(lg[0]))
    fi;
    printf("1 fails to start and is stranded, files %d\n",stranded); CHECK }
#ifdef RESUME_EARLY
 #define RESUMABLE (failedSent[epoch]!=0 && stranded!=DAMAGED)
#elif defined(RESUME_UNASKED)
 #define RESUMABLE (opened || (mv==0 && epoch>strandEpoch))
#else
 #define RESUMABLE (opened || (mv==0 && epoch>strandEpoch && (stranded!=DAMAGED || recorded)))
#endif
 #define UNDECIDED (ARRIVED && stranded && !resuming && owner==1 && failure!=STRANDED)
 :: atomic { UNDECIDED && !RESUMABLE && epoch<8 && failedSent[epoch]==0 ->
    recorded=0; failedSent[epoch]=stranded; printf("1 send ReportOpenFailed(epoch %d)\n",epoch) }
 :: atomic { ARRIVED && stranded==DAMAGED && !recorded && failure==STRANDED -> recorded=1; printf("1 sees its report applied\n") }
 :: atomic { UNDECIDED && RESUMABLE -> resuming=1; printf("1 reads that it may start again\n") }
 :: atomic { ARRIVED && resuming && fz[1]==0 -> resuming=0; stranded=0; strandEpoch=0; printf("1 resumes\n") }
 /* ---------- source ---------- */
 :: atomic { up[0] && endk[1]==4 && flips==1 && !bel[0] && pfm[0]==0 && ph[0]==0 ->
    if :: !ex[0] -> ex[0]=1; lg[0]=original; du[0]=LEN(original); hw[0]=du[0]; original=0 :: else fi;
    mk[0]=0; bel[0]=1; THAW(0); printf("0 reinstates the original\n"); CHECK }
 /* ---------- state machine ---------- */
 :: atomic { !opened && flips==1 && owner==1 && openedSent && failure!=STRANDED ->
    opened=1; printf("FSM ReportOpened(1)\n"); CHECK }
 :: atomic { !opened && SERVES(owner) && !(owner==1 && fresh) -> opened=1; printf("FSM ReportOpened(%d)\n",owner); CHECK }
 :: atomic { REVERTIBLE && failedSent[epoch]!=0 -> e=epoch; apply_report(e); e=0 }
#ifdef REPORT_OF_ANY_EPOCH
 :: atomic { REVERTIBLE && failure==0 && failedSent[2]!=0 && epoch<6 -> apply_report(2) }
#endif
 /* ---------- operator ---------- */
 :: atomic { failure==STRANDED -> printf("FSM move retry: start the copy as it is\n");
    without_move(); failure=0; acked=acked&RECORDS(lg[1]); CHECK }
 :: atomic { failure==STRANDED && REVERTIBLE -> printf("FSM move cancel --accept-loss\n");
    without_move(); revert(); acked=acked&RECORDS(ml[1]); CHECK }
 od
}
