"""The package connects to a server whose answers take as long as from another continent."""

import asyncio

import lineate
from program import serving

DELAY_S = 0.3


async def carry(reader, writer, delay_s):
    try:
        while data := await reader.read(65_536):
            await asyncio.sleep(delay_s)
            writer.write(data)
    finally:
        writer.close()


def test_a_slow_handshake_is_no_failure(tmp_path):
    def views(port):
        with lineate.connect(f"127.0.0.1:{port}") as store:
            return store.views()

    async def relay(reader, writer):
        answers, requests = await asyncio.open_connection(*server.address.split(":"))
        await asyncio.gather(carry(reader, requests, 0), carry(answers, writer, DELAY_S), return_exceptions=True)

    async def through_relay():
        async with await asyncio.start_server(relay, "127.0.0.1", 0) as listener:
            return await asyncio.to_thread(views, listener.sockets[0].getsockname()[1])

    with serving(tmp_path) as server:
        assert asyncio.run(through_relay()) == []
