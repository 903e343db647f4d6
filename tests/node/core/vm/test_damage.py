"""Damage stored on a VM's disk: it follows the disk to each owner, until the disk is restored from a backup."""

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, NodeId, VmHealth
from model.formats import canonical_json
from model.storage.damage import DAMAGES, DESCRIPTIONS, Damage, describe_damage
from model.storage.journal import RecordKind, decode, encode, follow_problem, genesis
from model.storage.scsi import Result, Status
from model.values import replace
from node.core.interface.messages import MemoryImage
from node.core.vm.health import InjectedFaults
from node.core.vm.interface import (
    Append,
    Break,
    Check,
    Continue,
    Damaged,
    Fetch,
    Paused,
    PauseForMigration,
    SaveState,
    Stopped,
)
from tests.node.core.vm.vm_bench import Bench, Lun


def kinds(lun: Lun) -> list[RecordKind]:
    journal = lun.journal()
    assert journal.broken is None
    return [record.kind for record in journal.records]


def harmed(bench: Bench) -> list[int]:
    return [effect.damage for effect in bench.seen if isinstance(effect, Damaged)]


def later(lun: Lun, fencing_token: int) -> Bench:
    """Return a bench with the same disk and a later owner."""
    return Bench(lun=lun, fencing_token=fencing_token, node=fencing_token).power_on()


@pytest.mark.parametrize("damage", sorted(set(Damage) - {Damage.SYSTEM}))
def test_disk_damage_survives_failover(damage: Damage) -> None:
    bench = Bench().power_on()
    bench.append("before")
    bench.feed(Break(damage))
    bench.append("after", first=2)
    assert harmed(bench) == [damage]
    second = later(bench.lun, 2)
    assert (second.online, harmed(second)) == (True, [damage])
    assert kinds(bench.lun) == [RecordKind.BOOT, RecordKind.DATA, RecordKind.DAMAGE, RecordKind.DATA, RecordKind.BOOT]
    assert [record.damage for record in bench.lun.journal().records] == [0, 0, damage, damage, damage]


def test_vm_with_damaged_system_crashes_and_cannot_boot() -> None:
    """Each later start reports the cause and the remedy."""
    bench = Bench().power_on()
    bench.answer = lambda submit: None
    bench.append("in flight", "waits")
    bench.feed(Break(Damage.SYSTEM))
    bench.reply()
    bench.reply()
    assert bench.stopped == Stopped("crashed", describe_damage(Damage.SYSTEM))
    assert (bench.acknowledged, bench.refused) == ({1: 2}, {2: "stopped"})
    second = later(bench.lun, 2)
    assert second.stopped == Stopped("boot", describe_damage(Damage.SYSTEM))
    assert "restore the disk to repair it" in describe_damage(Damage.SYSTEM)


def test_fenced_vm_cannot_damage_its_disk() -> None:
    bench = Bench().power_on()
    bench.answer = lambda submit: Result(Status.RESERVATION_CONFLICT)
    bench.feed(Break(Damage.VIRUS))
    assert bench.stopped is not None
    assert (bench.stopped.cause, harmed(bench), kinds(bench.lun)) == ("fenced", [], [RecordKind.BOOT])


def test_damage_during_migration_is_deferred_until_resume() -> None:
    """A paused VM must not write, because its memory has to match its disk."""
    bench = Bench().power_on()
    bench.feed(PauseForMigration(7))
    bench.feed(Break(Damage.DISK_FULL))
    assert kinds(bench.lun) == [RecordKind.BOOT]
    bench.feed(Continue())
    bench.feed(PauseForMigration(8))
    images = [effect.image for effect in bench.seen if isinstance(effect, Paused)]
    image = canonical_json.load(MemoryImage, canonical_json.dump(images[-1]))  # as sent to the target
    target = Bench(lun=bench.lun, fencing_token=2, node=2, image=image).power_on()
    assert (kinds(bench.lun), harmed(target)) == (
        [RecordKind.BOOT, RecordKind.DAMAGE, RecordKind.RESUME],
        [Damage.DISK_FULL],
    )


def test_damage_is_not_written_to_a_full_disk() -> None:
    """The VHD footer after the journal is never overwritten."""
    bench = Bench(lun=Lun(64 + 3)).power_on()
    footer = bytes(bench.lun.data[-BLOCK_BYTES:])
    for damage in (Damage.VIRUS, Damage.DISK_FULL, Damage.APPLICATION):
        bench.feed(Break(damage))
    assert kinds(bench.lun) == [RecordKind.BOOT, RecordKind.DAMAGE]
    assert bytes(bench.lun.data[-BLOCK_BYTES:]) == footer


def test_damaged_vm_refuses_clients() -> None:
    """Only a corrupted application is critical for the host. A virus or a full disk affects only the clients."""
    seen = {}
    for how, damage in DAMAGES.items():
        injected = InjectedFaults()
        assert injected.inject_fault(how) == Break(damage)
        assert injected.filter_event(Check(1))[1] == (), "damage takes effect once it is on the disk"
        injected.damage = damage
        refused = [
            answer.code for event in (Append(1, b"x"), Fetch(2, 1, 1)) for answer in injected.filter_event(event)[1]
        ]
        seen[how] = injected.health, refused
        assert (injected.filter_event(Check(2))[1] == ()) is (damage is Damage.SYSTEM), "such a VM does not run at all"
    assert seen == {
        "os-corruption": (VmHealth.WELL, []),
        "app-corruption": (VmHealth.CRITICAL, ["application", "application"]),
        "virus": (VmHealth.WELL, ["virus", "virus"]),
        "disk-full": (VmHealth.WELL, ["full"]),
    }
    node = InjectedFaults(program=True)
    node.damage = Damage.VIRUS
    assert node.filter_event(Append(1, b"state"))[1] == (), "a guest node still saves its state"
    assert set(DESCRIPTIONS) == set(DAMAGES.values()) == set(Damage)


def test_only_a_damage_record_may_change_the_damage() -> None:
    _, booted = encode(genesis("D1"), RecordKind.BOOT, FencingToken(1), NodeId(1))
    _, broken = encode(booted, RecordKind.DAMAGE, FencingToken(1), NodeId(1), b"virus", Damage.VIRUS)
    for tail, damage in ((booted, Damage.VIRUS), (broken, 0)):
        block, _ = encode(replace(tail, damage=damage), RecordKind.DATA, FencingToken(1), NodeId(1), b"x")
        record = decode(block)
        assert record is not None
        assert "different damage flags" in str(follow_problem(tail, record))


def test_restored_disk_boots_despite_higher_fencing_tokens() -> None:
    """Fencing tokens from another cluster are meaningless here, but the journal continues."""
    old = Bench(fencing_token=900, node=7, format_blank=True).power_on()
    old.append("kept")
    refused = later(old.lun, 2)
    assert refused.stopped is not None
    assert refused.stopped.cause == "fenced"

    old.lun.mark_restored()
    here = later(old.lun, 2)
    here.append("new")
    assert here.acknowledged == {1: 4}
    records = old.lun.journal().records
    assert [(r.kind, r.fencing_token, r.after_restore) for r in records] == [
        (RecordKind.BOOT, 900, False), (RecordKind.DATA, 900, False),
        (RecordKind.BOOT, 2, True), (RecordKind.DATA, 2, False),
    ]  # fmt: skip
    assert not old.lun.tree.restored
    stale = later(old.lun, 1)
    assert stale.stopped is not None
    assert stale.stopped.cause == "fenced", "the fencing token is reset only once"


def test_interrupted_first_boot_of_a_restored_disk_is_repeated() -> None:
    old = Bench(fencing_token=900, node=7, format_blank=True).power_on()
    old.feed(SaveState("checkpoint", 0))
    old.next_timer()
    old.lun.mark_restored()
    first = Bench(lun=old.lun, fencing_token=2, node=2)
    first.answer = lambda submit: None
    first.power_on()
    while kinds(old.lun)[-1] is not RecordKind.RESTORED:
        first.reply() if first.open else first.next_timer()
    second = later(old.lun, 3)
    while second.next_timer():
        pass
    assert kinds(old.lun) == [RecordKind.BOOT, RecordKind.SAVED, RecordKind.RESTORED, RecordKind.BOOT]
    assert [record.after_restore for record in old.lun.journal().records] == [False, False, True, True]
    assert not old.lun.tree.restored


def test_damage_to_a_real_vm_is_reported_to_have_no_effect() -> None:
    assert "real operating system" in InjectedFaults(real=True).why_no_effect("os-corruption")
