/* The move protocol (docs/internals/move-protocol.md) in Promela: one partition, its source A, its destination B, and
 * optionally a third node C.
 *
 * The replicated state machine is one atomic object. A request stays in the network forever: it may be applied at
 * any later time or never, and a grant more than once. Likewise, a reply may arrive at any later time or never.
 * Every step is optional, so network partitions need no state of their own.
 *
 * A log is packed in base 8: digit k holds the record (1..7) at offset k, or 0.
 *
 * Each mutation flag in cases.txt removes one rule of the protocol. These flags set the scope of a search:
 *   N, R, MM, H    nodes, appended records, moves, and handoffs and nonces per move
 *   TG1..TG3       the target of each move
 *   CRA, CRB, CRC  crashes of each node
 *   VMAX, LCH      death verdicts and leader changes
 *   FORCE          leases, death verdicts, and forced promotion away from A
 *   OFFSETS        a consumer group
 *   RETENTION      deletion of old records
 *   HAND           an operator who proposes flips without a nonce
 *   PAUSE          a process pause between the lease check and the acknowledgement (I10 leaves it to the dispatcher)
 *   STORE          a separate service process, which outlives its agent and is fenced only if it was frozen
 *   WARM           with STORE: the copy is a standby. It receives unsynced writes, resynchronizes when the source's
 *                  history changes, and is proven by position and history instead of digests
 *   VOLATILE       with WARM: like Redis, the service may acknowledge writes without syncing them, and is frozen
 *                  alive. Only its crash may lose them, only until another owner has opened the partition, and not
 *                  if the crash ends a freeze whose standby is proven. That standby is then kept for an operator
 *   FAILED_START   with STORE: the service may fail to start after the flip; see failed_start.pml
 *   LIVE           faults end, and the system must settle */
#ifndef N
#define N 2
#endif
#ifndef R
#define R 2
#endif
#ifndef H
#define H 2
#endif
#ifndef MM
#define MM 1
#endif
#ifndef TG1
#define TG1 1
#endif
#ifndef TG2
#define TG2 1
#endif
#ifndef TG3
#define TG3 0
#endif
#ifndef CRA
#define CRA 1
#endif
#ifndef CRB
#define CRB 1
#endif
#ifndef CRC
#define CRC 0
#endif
#ifndef VMAX
#define VMAX 1
#endif
#ifndef LCH
#define LCH 0
#endif
#ifndef VERIFY
#define VERIFY 0        /* 0 digests equal the manifest's; 1 a log without a gap to its LEO; 2 only the LEO */
#endif
#define NONE 3
#define SLOT(L,k) (((L)>>(3*(k)))&7)
#define LEN(L) ((L)==0->0:((L)<8->1:((L)<64->2:((L)<512->3:4))))
#define TRUNC(L,k) ((L)&((1<<(3*(k)))-1))
#define FROM(L,k) (((L)>>(3*(k)))<<(3*(k)))
#define HAS(L,i) (SLOT(L,0)==(i)||SLOT(L,1)==(i)||SLOT(L,2)==(i)||SLOT(L,3)==(i))
#define ONES(k) ((1<<(k))-1)
#define FILLED(L) ((SLOT(L,0)->1:0)|(SLOT(L,1)->2:0)|(SLOT(L,2)->4:0)|(SLOT(L,3)->8:0))
#define BITM(i) (1<<(i))
#define MIN(a,b) ((a)<(b)->(a):(b))
#define MAX(a,b) ((a)>(b)->(a):(b))
#define IX(m,h) ((m)*4+(h))

/* ---- the replicated state machine ---- */
byte owner=0, target=NONE, mv=0;
byte mctr=0;                        /* the last move id */
byte hn=0, live=0, nn=0;            /* of the current move: latest handoff; whether its grant is live; its nonce */
byte msrc[4], mdst[4], endk[4];     /* how a move ended: 0 not yet, 1 flipped, 2 forced, 3 cancelled, 4 reverted */
byte flen[4];                       /* the LEO of a forced promotion */
byte inc[3];                        /* registered incarnation */
bit forced=0;
/* ---- the network ---- */
byte rgs[3];                        /* highest Register(incarnation) sent */
byte grq[16];                       /* GrantHandoff(move, nonce) sent: incarnation of the source */
byte gra[16];                       /* handoffs granted to that request: bit h */
byte cmp[16];                       /* CompleteMove(move, h) sent: nonce */
byte crj[4];                        /* CompleteMove(move, h) refused: bit h */
byte rq[4], ra[4];                  /* RevokeHandoff(move, h) sent, answered: bit h */
bit prp[4];                         /* PrepareHandoff(move) sent */
short ml[4]; byte mhw[4], mh[4], mg[4];             /* final manifest of a move: log, HWM, handoff, nonce */
/* ---- nodes, durable ---- */
short lg[3]; byte du[3], hw[3]; bit ex[3];          /* the copy: log, how much of it is synced, HWM; whether there is one */
byte pfm[3], pfh[3];                                /* pending-flip marker: move, handoff (7: a forced one) */
byte mk[3];                                         /* outbound markers: bit move */
short st[3]; byte sd[3], sm[3];                     /* staging: log, synced slots, journal: the move whose Begin was answered */
short q[3]; byte qm[3];                             /* quarantine, and the move that forced it out */
byte myi[3];                                        /* incarnation */
/* ---- nodes, volatile ---- */
bit up[3], reg[3], bel[3], rc[3];                   /* bel: believes that it is the owner; rc: confirmed for deletion */
byte fz[3], gm[3], gh[3], ga[3];                    /* 0 serves, 1 frozen for (gm,gh), 2 fenced; nonce of the latest grant of gm */
byte cst[3], cid[3];                                /* append: 1 written, 2 synced, 3 lease checked; its record */
byte ph[3], bh[3], bg[3], dhw[3]; short dl[3];      /* destination: 1 copies, 2 asked, 3 has the manifest (bh,bg,dl,dhw),
                                                       4 installed, 5 flip sent, 6 restarted with a pending flip */
byte cr[3];
byte nid=1, acked=0;
bit calm=0;
#ifdef FORCE
bit dead; bit lease=1;              /* of A */
byte vd=0, vh=0, dh=0, nv=0;        /* pending verdict: incarnation, HWM (7: unknown); applied HWM */
byte fci[4], fcl[4];                /* ForceCompleteMove(move): source incarnation+1, staged LEO */
bit ldr=1;                          /* the leader has applied its own term's first entry */
byte hb=0, vk=0, lc=0;              /* leader: A's reported HWM (7: none), own verdict; leader changes */
byte told=0;                        /* ghost: the highest HWM reported to any leader */
#define LEASED(n) ((n)!=0 || lease)
#define ALIVE(n) ((n)!=0 || !dead)
#else
#define LEASED(n) (true)
#define ALIVE(n) (true)
#endif
#ifdef OFFSETS
byte com[3], scom[3], mcom[4], dcom[3]; /* the group's committed offset: of the copy, staged, in the manifest, as B got it */
byte seen=0;                        /* ghost: records that a consumer has acknowledged */
#endif
#ifdef RETENTION
byte ls[3], mls[4], dls[3];         /* log start: of the copy, in the manifest, as B got it */
byte gone=0;                        /* ghost: records that retention removed */
#define START(n) ls[n]
#define DSTART(n) dls[n]
#define GONE(i) (gone&BITM(i))
#else
#define START(n) 0
#define DSTART(n) 0
#define GONE(i) (false)
#endif

#ifdef WARM
byte his[3], shis[3], mhis[4], dhis[3]; /* history: of a source (changes with each crash), of a standby, in the manifest, as B got it */
#define MOVEW(to,from) to=from
#define FOLLOWS(n) (shis[n]==his[msrc[sm[n]]])
#define COPY_UNSYNCED
#else
#define MOVEW(to,from) skip
#define FOLLOWS(n) (true)
#endif
#ifdef FAILED_START
#define STRANDED 1
#define RETURNED 2
#define UNCHANGED 1
#define EXTENDED 2
#define DAMAGED 3
byte epoch, flips, failure; bit opened=1;   /* replicated; failure is 0, STRANDED or RETURNED */
bit fresh; byte stranded;           /* B, durable: it has the copy of move 1; 0, UNCHANGED, EXTENDED or DAMAGED */
bit started, resuming, recorded;    /* B, volatile; recorded: it has seen its latest report applied */
short original;                     /* A's copy, quarantined by a move back */
#define IF_FAILS(steps) steps;
#define IN_ORIGINAL(i) (!opened && (HAS(original,i) || (ex[0] && pfm[0]==0 && HAS(lg[0],i))))
#define NOT_STRANDED (failure!=STRANDED)
#else
#define IF_FAILS(steps)             /* not even a skip: the number of steps decides which violation is found first */
#define IN_ORIGINAL(i) (false)
#define NOT_STRANDED (true)
#endif
#if defined(FAILED_START) && !defined(STRANDED_SERVES)
#define STOPPED(n) ((n)==1 && stranded)
#else
#define STOPPED(n) (false)
#endif
#if defined(FAILED_START) && !defined(DAMAGED_MOVES)
#define MOVABLE(n) ((n)!=1 || stranded!=DAMAGED)
#else
#define MOVABLE(n) (true)
#endif
#if defined(FAILED_START) && !defined(RECLAIM_UNOPENED)
#define OPENED (opened)
#else
#define OPENED (true)
#endif
#ifdef STRANDING_FORGOTTEN
#define RESTARTED(n) IF_FAILS(if :: n==1 -> started=0; resuming=0; recorded=0; stranded=0 :: else fi)
#else
#define RESTARTED(n) IF_FAILS(if :: n==1 -> started=0; resuming=0; recorded=0 :: else fi)
#endif
#ifdef FREEZE_EXPIRES               /* the database lifts its own pause, unknown to the agent */
#define WRITABLE(n) (bel[n] && fz[n]<2 && pfm[n]==0)
#elif defined(PROMOTE_EARLY)        /* the proof promotes */
#define WRITABLE(n) ((bel[n] && fz[n]==0) || pfm[n]!=0)
#else
#define WRITABLE(n) (bel[n] && fz[n]==0 && pfm[n]==0 && !STOPPED(n))
#endif

/* ---- invariants. "0==rule" is always false; it makes a failed assertion name its rule: I1 to I10, or 21 for retention ---- */
#define MUST(rule,e) assert((e)||0==rule)
#define ASIDE(i,m) (endk[m]==2 && ex[msrc[m]] && HAS(lg[msrc[m]],i))
#ifdef VOLATILE
byte guarded;                       /* the records of B's proven standby, wherever it is, until B may delete it */
bit lost;                           /* A, durable: its service has exited during a freeze */
#define RESCUED(i) (lost && (guarded&BITM(i)))
#define IF_VOLATILE(steps) steps;
#else
#define RESCUED(i) (false)
#define IF_VOLATILE(steps)
#endif
#define KEPT(i) (!(acked&BITM(i)) || GONE(i) || RESCUED(i) || IN_ORIGINAL(i) || (ex[owner] && HAS(lg[owner],i)) || (forced && \
   (HAS(q[0],i) || HAS(q[1],i) || HAS(q[2],i) || ASIDE(i,1) || ASIDE(i,2) || ASIDE(i,3))))
#ifdef OFFSETS
#define READ(k) (com[owner]<=(k) || SLOT(lg[owner],k)==0 || (seen&BITM(SLOT(lg[owner],k))))
#define CHECK4 MUST(4, !ex[owner] || (READ(0) && READ(1) && READ(2) && READ(3)))
#else
#define CHECK4 skip
#endif
#ifdef RETENTION
#define STAYS(i) (!GONE(i) || !HAS(lg[owner],i))
#define CHECKR MUST(21, forced || !ex[owner] || (STAYS(1) && STAYS(2) && STAYS(3)))
#else
#define CHECKR skip
#endif
#if defined(FAILED_START) || defined(VOLATILE)
bit kept=1;                         /* keeps the assertion short: spin truncates its text, which names the rule */
#define CHECK kept=KEPT(1); MUST(2, kept); kept=KEPT(2); MUST(2, kept); kept=KEPT(3); MUST(2, kept); CHECK4; CHECKR
#else
#define CHECK MUST(2, KEPT(1)); MUST(2, KEPT(2)); MUST(2, KEPT(3)); CHECK4; CHECKR
#endif
#define SERVES(n) (up[n] && ex[n] && WRITABLE(n))
#define SETTLED (SERVES(owner) && (owner==0||!SERVES(0)) && (owner==1||!SERVES(1)) && (owner==2||!SERVES(2)) && \
   q[0]==0 && q[1]==0 && (!(acked&2)||HAS(lg[owner],1)) && (!(acked&4)||HAS(lg[owner],2)))
#define CRMAX(n) ((n)==0->CRA:((n)==1->CRB:CRC))

#define LOSE(n) fz[n]=0; gm[n]=0; gh[n]=0; ga[n]=0
#ifdef STORE
bit fr[3];                          /* durable: a freeze was requested and not thawed */
#define NOTE(n,v) fr[n]=v
#define FENCED(n) (fr[n]->2:0)
#else
#define NOTE(n,v) skip
#define FENCED(n) 2
#endif
#ifdef THAW_RESTARTS
#define THAW(n) LOSE(n); NOTE(n,0); lg[n]=TRUNC(lg[n],du[n]); hw[n]=MIN(hw[n],du[n])
#else
#define THAW(n) LOSE(n); NOTE(n,0)
#endif
#define RECORDS(L) (BITM(SLOT(L,0))|BITM(SLOT(L,1))|BITM(SLOT(L,2))|BITM(SLOT(L,3)))
#ifdef VOLATILE
#define SYNC(n) if :: du[n]=LEN(lg[n]) :: skip fi
#define EXCUSE_UNSYNCED(n) lost=lost|fr[n]; \
   if :: owner==n || !OPENED -> acked=acked&(~RECORDS(FROM(lg[n],du[n]))|(fr[n]->guarded:0)) :: else fi;
#define SAME_HWM(to) (hw[to]>=hw[owner] && du[to]>=hw[to])      /* the source may have crashed in the freeze */
#else
#define SYNC(n) du[n]=LEN(lg[n])
#define EXCUSE_UNSYNCED(n)
#define SAME_HWM(to) (hw[to]==hw[owner])
#endif
#define FORGET(n) bh[n]=0; bg[n]=0; dl[n]=0; dhw[n]=0; FORGETO(n); FORGETR(n); MOVEW(dhis[n],0)
#ifdef OFFSETS
#define FORGETO(n) dcom[n]=0
#define MOVEO(to,from) to=from
#else
#define FORGETO(n) skip
#define MOVEO(to,from) skip
#endif
#ifdef RETENTION
#define FORGETR(n) dls[n]=0
#define MOVER(to,from) to=from
#else
#define FORGETR(n) skip
#define MOVER(to,from) skip
#endif
#define WIPE(n) NOTE(n,0); ex[n]=0; lg[n]=0; du[n]=0; hw[n]=0; MOVEO(com[n],0); MOVER(ls[n],0)
#define FORCEDOUT(n,m) :: ex[n] && (mk[n]&BITM(m)) && endk[m]==2 -> q[n]=lg[n]; qm[n]=m; OFS_RAISE(n); WIPE(n); mk[n]=0
#if defined(OLD_OFFSETS_RAISE) && defined(OFFSETS)
#define OFS_RAISE(n) com[owner]=MAX(com[owner],com[n]); CHECK
#else
#define OFS_RAISE(n) skip
#endif

/* n has confirmed that it is no longer the owner. */
inline moved_away(n) {
  bel[n]=0; LOSE(n);
#if defined(CLOSE_UNSAVED)
  lg[n]=TRUNC(lg[n],du[n]); hw[n]=MIN(hw[n],du[n]);
#elif defined(VOLATILE)
  du[n]=LEN(lg[n]);                 /* the frozen service is saved before it is stopped */
#endif
#ifdef CLOSE_FORGETS_FREEZE
  NOTE(n,0);
#endif
  if
#ifndef RECLAIM_FORCED
  FORCEDOUT(n,1)
  FORCEDOUT(n,2)
  FORCEDOUT(n,3)
#endif
  :: else -> skip
  fi;
#ifdef MARKER_GOES_AT_FLIP
  mk[n]=0;
#endif
}
inline roll_back(n) {
  st[n]=lg[n]; sd[n]=FILLED(TRUNC(lg[n],du[n])); MOVEO(scom[n],com[n]);
  MOVEW(st[n],0); MOVEW(sd[n],0);   /* a proven standby is detached, so it is rebuilt */
  WIPE(n); pfm[n]=0; pfh[n]=0; ph[n]=0; FORGET(n); CHECK
}

#ifdef FREEZE_WITHOUT_LOCK
 #define APPENDING(n) (false)
#else
 #define APPENDING(n) (cst[n]!=0)
#endif
#ifdef NO_MARKER
 #define MARKED(n,m) (true)
#else
 #define MARKED(n,m) (mk[n]&BITM(m))
#endif
#ifdef ANSWER_UNREGISTERED
 #define ANSWERS(n) (true)
#else
 #define ANSWERS(n) (reg[n] && inc[n]==myi[n])
#endif
#ifdef COPY_UNSYNCED
 #define SHOWN(n) LEN(lg[n])
#else
 #define SHOWN(n) du[n]
#endif

#define NEXT(L,from) ((SLOT(L,0)==0&&(from)<=0)->0:((SLOT(L,1)==0&&(from)<=1)->1:((SLOT(L,2)==0&&(from)<=2)->2:((SLOT(L,3)==0&&(from)<=3)->3:4))))
#define WHOLE(n) (LEN(st[n])==LEN(dl[n]) && (FILLED(st[n])|ONES(DSTART(n)))==ONES(LEN(st[n])))
#define OTHER(n,k) (SLOT(st[n],k)!=0 && (k)>=DSTART(n) && SLOT(st[n],k)!=SLOT(dl[n],k))
#define DIFFERS(n) (OTHER(n,0)||OTHER(n,1)||OTHER(n,2)||OTHER(n,3))
#define SYNCED(n) (sd[n]==FILLED(st[n]))
#if defined(WARM) && defined(ANY_HISTORY)
 #define VERIFIED(n) (LEN(st[n])==LEN(dl[n]))
#elif defined(WARM)
 #define VERIFIED(n) (LEN(st[n])>=LEN(dl[n]) && shis[n]==dhis[n])
#elif VERIFY==0
 #define VERIFIED(n) (FROM(st[n],DSTART(n))==dl[n])
#elif VERIFY==1
 #define VERIFIED(n) WHOLE(n)
#else
 #define VERIFIED(n) (LEN(st[n])==LEN(dl[n]))
#endif
#define FREEDIR(n) (!ex[n] || (!bel[n] && fz[n]==0))       /* no copy, or a stale one */

/* PrepareHandoff at the source: it commits a grant with a fresh nonce, and then freezes. */
#define FRESH(m) (grq[IX(m,1)]==0->1:(grq[IX(m,2)]==0&&H>1->2:0))
#define ASK(m) :: atomic { up[n] && msrc[m]==n && prp[m] && bel[n] && ex[n] && pfm[n]==0 && fz[n]==0 && MARKED(n,m) && ANSWERS(n) \
     && endk[m]==0 && FRESH(m)!=0 && (gm[n]<m || ga[n]==0) -> gm[n]=m; ga[n]=FRESH(m); grq[IX(m,ga[n])]=myi[n]; \
     printf("%d send GrantHandoff(%d) nonce %d incarnation %d\n",n,m,ga[n],myi[n]) }
#define FREEZE(m,h) :: atomic { up[n] && gm[n]==m && ga[n]!=0 && fz[n]==0 && bel[n] && ex[n] && (gra[IX(m,ga[n])]&BITM(h)) && !APPENDING(n) && MOVABLE(n) -> \
     fz[n]=1; gh[n]=h; NOTE(n,1); ml[m]=lg[n]; mhw[m]=hw[n]; mh[m]=h; mg[m]=ga[n]; MOVEO(mcom[m],com[n]); MOVER(mls[m],ls[n]); MOVEW(mhis[m],his[n]); \
     printf("%d freezes, manifest of (%d,%d) nonce %d\n",n,m,h,ga[n]) }
#define UNMARK(m) :: atomic { up[n] && (mk[n]&BITM(m)) && endk[m]==3 && !(fz[n]!=0 && gm[n]==m) && bel[n] && fz[n]!=2 && owner==n -> \
     mk[n]=mk[n]&(~BITM(m)); if :: gm[n]==m -> THAW(n) :: else fi; printf("%d drops marker %d\n",n,m) }

proctype Node(byte n) {
 byte s, k;
 do
 /* ---------- crash and start ---------- */
 :: atomic { up[n] && cr[n]<CRMAX(n) && !calm -> printf("%d CRASH\n",n);
    RESTARTED(n) cr[n]++; up[n]=0; cst[n]=0; cid[n]=0; ph[n]=0; FORGET(n); reg[n]=0; bel[n]=0; rc[n]=0; LOSE(n); MOVEW(his[n],cr[n]);
#ifdef FORCE
    if :: n==0 -> lease=0 :: else fi;
#endif
    if :: EXCUSE_UNSYNCED(n) lg[n]=TRUNC(lg[n],du[n]) :: du[n]<LEN(lg[n]) -> du[n]=LEN(lg[n]) fi;
    hw[n]=MIN(hw[n],LEN(lg[n]));
    if                                       /* staged bytes that were not synced: lost, kept, or some of them */
    :: SYNCED(n) -> skip
    :: !SYNCED(n) -> st[n]=(st[n] & ((sd[n]&1->7:0)|(sd[n]&2->56:0)|(sd[n]&4->448:0)|(sd[n]&8->3584:0)))
    :: !SYNCED(n) -> sd[n]=FILLED(st[n])
#ifndef WARM                                 /* a database recovers a prefix */
    :: !SYNCED(n) && (sd[n]&1)==0 -> st[n]=st[n]&(~7)
#endif
    fi;
    sd[n]=FILLED(st[n]);
    CHECK }
 :: atomic { !up[n] &&
#ifdef BDEAD
    n!=1 &&
#endif
    true -> printf("%d START\n",n); up[n]=1; myi[n]++;
    if
    :: pfm[n]!=0 -> ph[n]=6; bh[n]=pfh[n]
    :: pfm[n]==0 && ex[n] && mk[n]==0 -> bel[n]=1           /* no marker: ownership cannot have moved */
    :: pfm[n]==0 && ex[n] && mk[n]!=0 -> bel[n]=1; fz[n]=FENCED(n)  /* I7 */
    :: else -> skip
    fi }
#ifdef STORE
 /* The agent restarts, while its service continues the append in progress. */
 :: atomic { up[n] && cr[n]<CRMAX(n) && !calm -> printf("%d AGENT RESTARTS\n",n);
    RESTARTED(n) cr[n]++; reg[n]=0; rc[n]=0; LOSE(n); ph[n]=0; FORGET(n); myi[n]++;
#ifdef FREEZE_FORGOTTEN
    fr[n]=0;
#endif
    if
    :: pfm[n]!=0 -> ph[n]=6; bh[n]=pfh[n]
    :: pfm[n]==0 && ex[n] && bel[n] && mk[n]!=0 -> fz[n]=FENCED(n)
    :: else -> skip
    fi }
#endif
 /* ---------- session ---------- */
 :: atomic { up[n] && rgs[n]<myi[n] -> rgs[n]=myi[n]; printf("%d send Register(%d)\n",n,myi[n]) }
 :: atomic { up[n] && !reg[n] && inc[n]==myi[n] -> reg[n]=1; printf("%d learns that it is registered\n",n) }
#ifdef FORCE
 :: atomic { n==0 && up[n] && lease && !calm -> lease=0; printf("%d lease runs out\n",n) }
 :: atomic { n==0 && up[n] && reg[n] && inc[n]==myi[n] && ldr && (!lease || (bel[n] && hb!=hw[n])) &&
#ifndef RENEW_DEAD
      !dead &&
#endif
#ifndef RENEW_DURING_VERDICT
      vk!=myi[n] &&
#endif
      true -> if :: bel[n] -> hb=hw[n]; told=MAX(told,hb) :: else fi; printf("%d heartbeat, HWM %d\n",n,hw[n]);
         if :: lease=1 :: !calm -> skip fi }
 :: atomic { n==0 && up[n] && reg[n] && dead && inc[n]==myi[n] && cst[n]==0 ->
      myi[n]++; reg[n]=0; lease=0; printf("%d told dead: incarnation %d\n",n,myi[n]);
#ifndef DEATH_IS_NO_RESTART
      if :: ex[n] && bel[n] && mk[n]!=0 -> THAW(n); fz[n]=2 :: else fi
#endif
      }
#endif
 /* ---------- producers: append, sync, check the lease, acknowledge ---------- */
 :: atomic { SERVES(n) && cst[n]==0 && nid<=R && LEN(lg[n])<4 && !calm &&
#ifdef LEASE_BEFORE_SYNC
      (mk[n]==0 || LEASED(n)) &&
#endif
      true -> cst[n]=1; cid[n]=nid; lg[n]=lg[n]|(nid<<(3*LEN(lg[n]))); nid++; printf("%d append r%d\n",n,cid[n]); CHECK4 }
 :: atomic { up[n] && cst[n]==1 -> cst[n]=2; SYNC(n); printf("%d sync\n",n) }
 :: atomic { up[n] && cst[n]==2 ->
    if
#if !defined(LEASE_BEFORE_SYNC) && !defined(NO_LEASE)
    :: mk[n]!=0 && !LEASED(n) -> printf("%d lease gone: r%d not acknowledged\n",n,cid[n]); cst[n]=0; cid[n]=0
    :: !(mk[n]!=0 && !LEASED(n)) ->
#else
    :: true ->
#endif
#ifdef PAUSE
       cst[n]=3
    fi }
 :: atomic { up[n] && cst[n]==3 -> if :: true ->
#endif
       printf("%d ack r%d\n",n,cid[n]); acked=acked|BITM(cid[n]); hw[n]=LEN(lg[n]); cst[n]=0; cid[n]=0;
#ifndef LATE_ACKS   /* the product treats a late ack as unknown; here it counts, so that only I1 breaks */
       MUST(1, owner==n)
#endif
    fi; CHECK }
#ifdef OFFSETS
 :: atomic { up[n] && ex[n] && bel[n] && pfm[n]==0 && com[n]<hw[n] ->
#ifdef RETENTION
    com[n]=MAX(com[n],ls[n]);
#endif
    if :: com[n]<hw[n] -> seen=seen|BITM(SLOT(lg[n],com[n])); com[n]++; printf("%d group commits %d\n",n,com[n]) :: else fi; CHECK4 }
#endif
#ifdef RETENTION
 :: atomic { up[n] && ex[n] && bel[n] && pfm[n]==0 && !calm && ls[n]+1<LEN(lg[n]) && ls[n]<hw[n] && du[n]==LEN(lg[n]) && cst[n]==0 && owner==n &&
#ifndef RETENTION_IN_FREEZE
    fz[n]==0 &&
#endif
    true -> gone=gone|BITM(SLOT(lg[n],ls[n])); ls[n]++; lg[n]=FROM(lg[n],ls[n]); printf("%d retention: log starts at %d\n",n,ls[n]) }
#endif
 /* ---------- source: ask for the grant, freeze, revoke, learn ---------- */
 ASK(1)
 FREEZE(1,1)
#if H>1
 FREEZE(1,2)
#endif
#if MM>1
 ASK(2)
 FREEZE(2,1)
#if H>1
 FREEZE(2,2)
#endif
#endif
#if MM>2
 ASK(3)
 FREEZE(3,1)
#endif
#ifdef THAW_BY_TIMER
 :: atomic { up[n] && fz[n]==1 -> printf("%d TTL: thaws\n",n); THAW(n) }
#endif
#ifdef THAW_BY_ANY_ANSWER
 :: atomic { up[n] && fz[n]==1 && ra[gm[n]]!=0 && owner==n -> THAW(n); printf("%d an answer to some revocation: thaws\n",n) }
#endif
 :: atomic { up[n] && fz[n]==1 && (rq[gm[n]]&BITM(gh[n]))==0 -> rq[gm[n]]=rq[gm[n]]|BITM(gh[n]); printf("%d TTL: send RevokeHandoff(%d,%d)\n",n,gm[n],gh[n]) }
 :: atomic { up[n] && fz[n]==1 && (ra[gm[n]]&BITM(gh[n])) && cst[n]==0 ->
    if :: endk[gm[n]]==1 || endk[gm[n]]==2 || endk[gm[n]]==4 -> printf("%d revoke's answer: flipped\n",n); moved_away(n)
       :: else -> printf("%d revoked: thaws\n",n); THAW(n) fi; CHECK }
 :: atomic { up[n] && fz[n]<2 && gm[n]!=0 && endk[gm[n]]==3 -> printf("%d sees move %d cancelled: thaws\n",n,gm[n]); THAW(n) }
 :: atomic { up[n] && bel[n] && fz[n]!=2 && owner!=n && cst[n]==0 -> printf("%d watch: not the owner\n",n); moved_away(n); CHECK }
 :: atomic { up[n] && fz[n]==2 &&
#ifndef FENCE_ENDS_UNREGISTERED
      reg[n] && inc[n]==myi[n] &&
#endif
      true ->                                                     /* I7: a linearizable read after the registration */
    if
    :: owner!=n -> printf("%d fenced: not the owner\n",n); moved_away(n)
    :: owner==n -> THAW(n); printf("%d fenced: still the owner, thaws\n",n)
    fi; CHECK }
 UNMARK(1)
#if MM>1
 UNMARK(2)
#endif
#if MM>2
 UNMARK(3)
#endif
 /* ---------- destination: begin, copy, prepare, verify, install, flip ---------- */
 :: atomic { up[n] && mv!=0 && target==n && ph[n]==0 && pfm[n]==0 && sm[n]!=mv && up[msrc[mv]] && bel[msrc[mv]] && ex[msrc[mv]] && ANSWERS(msrc[mv]) ->
    s=msrc[mv];
#ifndef NO_MARKER
    mk[s]=mk[s]|BITM(mv);
#endif
    if :: sm[n]=mv; ph[n]=1; printf("%d Begin(%d)\n",n,mv); if :: st[n]!=0 && SYNCED(n) -> skip :: st[n]=0; sd[n]=0; MOVEO(scom[n],0) fi;
          MOVEW(st[n],0); MOVEW(sd[n],0); MOVEW(shis[n],his[s])
       :: !calm -> printf("%d Begin(%d), answer lost\n",n,mv) fi; s=0 }
 :: atomic { up[n] && mv!=0 && target==n && ph[n]==0 && pfm[n]==0 && sm[n]==mv -> ph[n]=1; printf("%d resumes move %d\n",n,mv) }
 :: atomic { up[n] && ph[n]>=1 && ph[n]<=3 && endk[sm[n]]!=0 -> ph[n]=0; FORGET(n); printf("%d sees move %d over\n",n,sm[n]) }
 :: atomic { up[n] && ph[n]>=1 && ph[n]<=3 && up[msrc[sm[n]]] && ex[msrc[sm[n]]] && FOLLOWS(n) && NEXT(st[n],START(msrc[sm[n]]))<SHOWN(msrc[sm[n]]) ->
    s=msrc[sm[n]]; k=NEXT(st[n],START(s)); st[n]=st[n]|(SLOT(lg[s],k)<<(3*k)); MOVEO(scom[n],com[s]);
    printf("%d copies slot %d = r%d\n",n,k,SLOT(lg[s],k)); k=0; s=0 }
 :: atomic { up[n] && ph[n]>=1 && ph[n]<=3 && !SYNCED(n) -> sd[n]=FILLED(st[n]); printf("%d syncs staging\n",n) }
 :: atomic { up[n] && ph[n]==1 && mv==sm[n] -> prp[mv]=1; ph[n]=2; printf("%d PrepareHandoff(%d)\n",n,mv) }
 :: atomic { up[n] && ph[n]==2 && mh[sm[n]]!=0 && mv==sm[n] && live && hn==mh[mv] -> ph[n]=3;
    bh[n]=mh[mv]; bg[n]=mg[mv]; dl[n]=ml[mv]; dhw[n]=mhw[mv]; MOVEO(dcom[n],mcom[mv]); MOVER(dls[n],mls[mv]); MOVEW(dhis[n],mhis[mv]); printf("%d gets manifest (%d,%d)\n",n,mv,bh[n]) }
 :: atomic { up[n] && ph[n]==3 && mv==sm[n] && !(live && hn==bh[n]) -> ph[n]=1; FORGET(n); printf("%d sees its handoff revoked\n",n) }
#ifdef WARM
 :: atomic { up[n] && ph[n]>=1 && ph[n]<=3 && up[msrc[sm[n]]] && !FOLLOWS(n) ->
    st[n]=0; sd[n]=0; shis[n]=his[msrc[sm[n]]]; printf("%d standby resynchronizes\n",n) }
#ifdef RESYNC_AFTER_PROOF
 :: atomic { up[n] && pfm[n]!=0 && lg[n]!=0 && owner!=n && up[owner] && !FOLLOWS(n) ->
    lg[n]=0; du[n]=0; printf("%d proven standby resynchronizes\n",n) }
#endif
#elif VERIFY==0
 :: atomic { up[n] && ph[n]==3 && (DIFFERS(n) || LEN(st[n])>LEN(dl[n])) -> st[n]=0; sd[n]=0; printf("%d digests differ: fetches again\n",n) }
#elif VERIFY==1
 :: atomic { up[n] && ph[n]==3 && LEN(st[n])>LEN(dl[n]) -> st[n]=TRUNC(st[n],LEN(dl[n])); sd[n]=sd[n]&ONES(LEN(dl[n])); printf("%d cuts to the manifest\n",n) }
#endif
 :: atomic { up[n] && ph[n]==3 && VERIFIED(n) && FREEDIR(n) &&
#ifndef FLIP_UNSYNCED
      SYNCED(n) &&
#endif
      true ->
#ifndef KEEPS_REMOVED
      st[n]=FROM(st[n],DSTART(n)); sd[n]=sd[n]&FILLED(st[n]);
#endif
      IF_FAILS(if :: n==0 && ex[0] -> original=lg[0] :: n==1 -> fresh=(sm[1]==1); stranded=0; resuming=0 :: else fi)
      IF_VOLATILE(guarded=guarded|RECORDS(st[n]))
      lg[n]=st[n]; du[n]=(SYNCED(n)->LEN(st[n]):0); ex[n]=1; pfm[n]=sm[n]; pfh[n]=bh[n]; mk[n]=0; st[n]=0; sd[n]=0; ph[n]=4;
#ifdef HWM_IS_LEO
      hw[n]=LEN(lg[n]);
#else
      hw[n]=dhw[n];
#endif
#ifdef OFFSETS_LEFT_BEHIND
      MOVEO(com[n],hw[n]); MOVEO(scom[n],0);
#else
      MOVEO(com[n],dcom[n]); MOVEO(scom[n],0);
#endif
      MOVER(ls[n],dls[n]);
#ifndef DELETE_BY_PATH
      rc[n]=0;
#endif
      printf("%d installs (%d,%d)\n",n,sm[n],bh[n]); CHECK }
 :: atomic { up[n] && ph[n]==4 -> cmp[IX(pfm[n],pfh[n])]=bg[n]; ph[n]=5; printf("%d send CompleteMove(%d,%d) nonce %d\n",n,pfm[n],pfh[n],bg[n]) }
 :: atomic { up[n] && ph[n]>=5 && (endk[pfm[n]]==1 || endk[pfm[n]]==2) -> printf("%d learns that it flipped, opens\n",n);
      pfm[n]=0; pfh[n]=0; bel[n]=1; fz[n]=0; ph[n]=0; FORGET(n); sm[n]=0; CHECK }
 :: atomic { up[n] && ph[n]==5 && pfh[n]!=7 && (crj[pfm[n]]&BITM(pfh[n])) && endk[pfm[n]]!=1 -> printf("%d flip refused: rolls back\n",n); roll_back(n) }
 /* An unknown flip outcome, or a restart with a pending-flip marker, must be resolved by a write, not a read. */
 :: atomic { up[n] && (ph[n]==5 || ph[n]==6) && pfh[n]!=7 && endk[pfm[n]]==0 && (rq[pfm[n]]&BITM(pfh[n]))==0 ->
      rq[pfm[n]]=rq[pfm[n]]|BITM(pfh[n]); printf("%d outcome unknown: send RevokeHandoff(%d,%d)\n",n,pfm[n],pfh[n]) }
 :: atomic { up[n] && (ph[n]==5 || ph[n]==6) && pfh[n]!=7 && (endk[pfm[n]]==3 || (endk[pfm[n]]==0 && (ra[pfm[n]]&BITM(pfh[n])))) ->
      printf("%d final: not flipped, rolls back\n",n); roll_back(n) }
#ifdef ROLL_BACK_ON_READ
 :: atomic { up[n] && (ph[n]==5 || ph[n]==6) && owner!=n -> printf("%d reads 'not flipped': rolls back\n",n); roll_back(n) }
#endif
#ifdef ROLL_BACK_ON_TIMEOUT
 :: atomic { up[n] && ph[n]==5 -> printf("%d time-out: rolls back\n",n); roll_back(n) }
#endif
#ifdef FORCE
 /* ---------- forced promotion, salvage ---------- */
#ifdef NO_GATE
 #define COMPLETE(leo) (true)
#elif defined(UNHEARD_IS_ZERO)
 #define COMPLETE(leo) (dh==7 || (leo)>=dh)
#else
 #define COMPLETE(leo) (dh!=7 && (leo)>=dh)
#endif
 :: atomic { up[n] && ph[n]>=1 && ph[n]<=3 && mv==sm[n] && target==n && msrc[mv]==0 && FREEDIR(n) && FILLED(st[n])==ONES(LEN(st[n])) && SYNCED(n) &&
#ifndef FORCE_ALIVE
      dead && COMPLETE(LEN(st[n])) &&
#endif
      true -> lg[n]=st[n]; du[n]=LEN(st[n]); hw[n]=LEN(st[n]); ex[n]=1; pfm[n]=sm[n]; pfh[n]=7; mk[n]=0; ph[n]=5; rc[n]=0;
#ifdef OFFSETS_NOT_CLAMPED
      MOVEO(com[n],scom[n]);
#else
      MOVEO(com[n],MIN(scom[n],LEN(st[n])));
#endif
      MOVEO(scom[n],0); st[n]=0; sd[n]=0;
      fci[sm[n]]=inc[msrc[mv]]+1; fcl[sm[n]]=LEN(lg[n]); printf("%d installs, send ForceCompleteMove(%d) incarnation %d leo %d\n",n,sm[n],inc[msrc[mv]],LEN(lg[n])); CHECK }
 :: atomic { up[n] && (ph[n]==5 || ph[n]==6) && pfh[n]==7 && endk[pfm[n]]!=2 && (endk[pfm[n]]!=0 || inc[msrc[pfm[n]]]+1!=fci[pfm[n]]) -> printf("%d promotion refused for good: rolls back\n",n); roll_back(n) }
 :: atomic { up[n] && q[n]!=0 && SERVES(owner) && cst[owner]==0 && owner!=n && (LEN(q[n])<=flen[qm[n]] || LEN(lg[owner])+(LEN(q[n])-flen[qm[n]])<=4) ->
      k=flen[qm[n]]; s=owner;
#ifdef NO_SALVAGE
      k=4;
#endif
      do :: k<LEN(q[n]) -> lg[s]=lg[s]|(SLOT(q[n],k)<<(3*LEN(lg[s]))); k++ :: k>=LEN(q[n]) -> break od;
      du[s]=LEN(lg[s]); hw[s]=LEN(lg[s]); q[n]=0; qm[n]=0; k=0; s=0; printf("%d salvages into %d\n",n,owner); CHECK }
#endif
#ifdef VOLATILE
 /* The standby of a move that has failed is deleted on the word of the thawed source, not merely because it serves. */
 :: atomic { n==1 && up[n] && guarded!=0 && pfm[n]==0 && owner==0 && up[0] && bel[0] && !fr[0] &&
#ifndef STANDBY_DROPPED_UNASKED
      !lost &&
#endif
      true -> guarded=0; printf("%d may delete its standby\n",n); CHECK }
 :: atomic { n==1 && guarded!=0 && owner==n && OPENED -> guarded=0; printf("%d has completed the move\n",n); CHECK }
#endif
 /* ---------- reclaim: a linearizable read, and later the deletion ---------- */
#ifdef DELETE_ON_LOCAL_VIEW
 :: atomic { up[n] && ex[n] && !bel[n] && fz[n]==0 && ph[n]!=4 -> WIPE(n); pfm[n]=0; pfh[n]=0; mk[n]=0; ph[n]=0; printf("%d deletes on its local view\n",n); CHECK }
#endif
 :: atomic { up[n] && ex[n] && !bel[n] && pfm[n]==0 && fz[n]==0 && !rc[n] && owner!=n && target!=n && OPENED -> rc[n]=1; printf("%d reads: neither owner nor target\n",n) }
 :: atomic { up[n] && rc[n] && ex[n] && !bel[n] -> rc[n]=0; WIPE(n); mk[n]=0; pfm[n]=0; pfh[n]=0; printf("%d deletes\n",n); CHECK }
 od
}

/* The state machine applies the requests in the network for move m. */
#ifdef FLIP_OF_ANY_MOVE
 #define MOVEOK(m) (mv!=0)
#else
 #define MOVEOK(m) (mv==m)
#endif
#ifdef FLIP_OF_ANY_HANDOFF
 #define HANDOFFOK(h) (true)
#else
 #define HANDOFFOK(h) (hn==(h))
#endif
#ifdef FLIP_OF_ANY_NONCE
 #define NONCEOK(x) (true)
#else
 #define NONCEOK(x) (nn==(x))
#endif
#ifdef FLIP_OF_REVOKED
 #define LIVEOK (true)
#else
 #define LIVEOK (live)
#endif
#ifdef GRANT_ANY_INCARNATION
 #define INCOK(i) (true)
#else
 #define INCOK(i) (inc[owner]==(i) && ALIVE(owner))
#endif
#define FLIPS(m,h) (MOVEOK(m) && LIVEOK && HANDOFFOK(h) && NONCEOK(cmp[IX(m,h)]))
#define FLIP(m,to) \
      MUST(5, ex[to] && du[to]>=hw[owner] && TRUNC(FROM(lg[to],START(owner)),hw[owner])==TRUNC(lg[owner],hw[owner])); MUST(3, SAME_HWM(to)); \
      IF_FAILS(epoch++; flips++; opened=0; failure=(failure->RETURNED:0)) \
      endk[mv]=1; endk[m]=1; owner=to; target=NONE; mv=0; hn=0; live=0; nn=0; CHECK
#define APPLY(h) \
 :: atomic { cmp[IX(m,h)]!=0 && endk[m]!=1 && FLIPS(m,h) -> printf("FSM CompleteMove(%d,%d): owner %d\n",m,h,mdst[m]); FLIP(m,mdst[m]) } \
 :: atomic { cmp[IX(m,h)]!=0 && endk[m]!=1 && !FLIPS(m,h) && (crj[m]&BITM(h))==0 -> crj[m]=crj[m]|BITM(h); printf("FSM CompleteMove(%d,%d): refused\n",m,h) } \
 :: atomic { (rq[m]&BITM(h)) && (ra[m]&BITM(h))==0 -> ra[m]=ra[m]|BITM(h); if :: mv==m && hn==(h) -> live=0 :: else fi; printf("FSM RevokeHandoff(%d,%d)\n",m,h) } \
 :: atomic { grq[IX(m,h)]!=0 && mv==m && owner==msrc[m] && INCOK(grq[IX(m,h)]) && !live && hn<H -> \
      hn++; live=1; nn=h; gra[IX(m,h)]=gra[IX(m,h)]|BITM(hn); printf("FSM GrantHandoff(%d) nonce %d: handoff %d\n",m,h,hn) }
proctype Fsm(byte m) {
 do
 APPLY(1)                            /* for grants, the number is that of the nonce */
#if H>1
 APPLY(2)
#endif
#ifdef FORCE
 :: atomic { fci[m]!=0 && mv==m && owner==msrc[m] &&
#ifndef FORCE_ALIVE
      dead && COMPLETE(fcl[m]) &&
#endif
#ifndef FORCE_ANY_INCARNATION
      inc[msrc[m]]+1==fci[m] &&
#endif
      true -> printf("FSM ForceCompleteMove(%d): owner %d\n",m,mdst[m]); MUST(10, fcl[m]>=told); MUST(5, ex[mdst[m]]);
      endk[m]=2; flen[m]=fcl[m]; forced=1; owner=mdst[m]; target=NONE; mv=0; hn=0; live=0; nn=0; CHECK }
#endif
 od
}

#define WANTED (mctr==0->TG1:(mctr==1->TG2:TG3))
#ifdef REGISTER_KEEPS_GRANTS
 #define REVOKED(n) skip
#else
 #define REVOKED(n) if :: owner==n -> live=0 :: else fi
#endif
#ifdef FORCE
 #define REVIVED(n) if :: n==0 -> dead=0; dh=0 :: else fi
#else
 #define REVIVED(n) skip
#endif
#define REGISTER(n) :: atomic { rgs[n]>inc[n] -> inc[n]=rgs[n]; REVIVED(n); REVOKED(n); printf("FSM Register(%d,%d)\n",n,inc[n]) }
proctype Controllers() {
 do
 :: atomic { mv==0 && mctr<MM && !calm && owner!=WANTED && NOT_STRANDED -> IF_FAILS(epoch++; failure=0)
      target=WANTED; mctr++; mv=mctr; msrc[mv]=owner; mdst[mv]=target;
      printf("FSM SetTarget %d->%d move %d\n",owner,target,mv) }
#ifndef NO_CANCEL
 :: atomic { mv!=0 && !calm && NOT_STRANDED -> IF_FAILS(epoch++) printf("FSM CancelMove(%d)\n",mv); endk[mv]=3; mv=0; target=NONE; hn=0; live=0; nn=0 }
#endif
 REGISTER(0)
 REGISTER(1)
#if N>2
 REGISTER(2)
#endif
#ifdef REGISTER_UNORDERED
 :: atomic { inc[0]>1 -> inc[0]=inc[0]-1; printf("FSM an old Register(0,%d)\n",inc[0]) }
#endif
#ifdef HAND
 :: atomic { mv!=0 && hn!=0 && LIVEOK && NONCEOK(0) && endk[mv]!=1 -> printf("FSM CompleteMove(%d,%d) by hand\n",mv,hn); FLIP(mv,target) }
#endif
#ifdef PLACED_BLINDLY
 :: atomic { owner!=0 && !calm -> printf("FSM first placement on 0, late\n"); owner=0; target=NONE; mv=0; hn=0; live=0; nn=0; CHECK }
#endif
#ifdef FORCE
 :: atomic { ldr && !lease && !dead && vd==0 && nv<VMAX && !calm -> vd=inc[0]; vk=vd; vh=hb; nv++; printf("LEADER proposes MarkDead(0,%d) HWM %d\n",vd,vh) }
 :: atomic { vd!=0 -> if :: inc[0]==vd -> dead=1; dh=vh; printf("FSM MarkDead(0,%d)\n",vd) :: else fi; vd=0; vk=0; vh=0 }
#if LCH>0
 :: atomic { lc<LCH && !calm -> lc++; hb=7; vk=0; printf("LEADER changes\n");
#ifndef NO_BARRIER
    ldr=0
#endif
    }
 :: atomic { !ldr -> if :: vd!=0 -> vd=0; vh=0; printf("LEADER: the verdict under way is lost\n") :: vd==0 fi; ldr=1; printf("LEADER has applied its first entry\n") }
#endif
#endif
#ifdef LIVE
 :: atomic { !calm -> calm=1; printf("CALM\n") }
#endif
 od
}

#ifdef FAILED_START
#include "failed_start.pml"
#endif

init { atomic {
  ex[0]=1; bel[0]=1; msrc[1]=NONE; msrc[2]=NONE; msrc[3]=NONE;
  byte i;
  for (i : 0 .. N-1) { up[i]=1; myi[i]=1; inc[i]=1; rgs[i]=1; reg[i]=1 }
  i=0;
  run Controllers(); run Node(0); run Node(1);
#if N>2
  run Node(2);
#endif
  run Fsm(1);
  IF_FAILS(run FailedStart())
#if MM>1
  run Fsm(2);
#endif
#if MM>2
  run Fsm(3);
#endif
} }
#ifdef LIVE
#ifdef BDEAD
ltl settles { [] (calm -> <> (SETTLED || (owner==1 && !up[1]))) }
#else
ltl settles { [] (calm -> <> (SETTLED)) }
#endif
#endif
