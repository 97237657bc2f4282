// SPDX-License-Identifier: GPL-2.0-or-later
// Work ROUNDS: see work.py.

import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;

public class Work {
    static List<Object> readIdentity() {
        var self = ProcessHandle.current();
        var info = self.info();
        return List.of(self.pid(), self.parent().get().pid(), info.user(), info.startInstant());
    }

    static String digest(byte[] data) throws Exception {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(data));
    }

    static void check(boolean holds, Object what) {
        if (!holds)
            throw new AssertionError(what);
    }

    public static void main(String[] words) throws Exception {
        var identity = readIdentity();
        var lines = new StringBuilder();
        var pool = Executors.newFixedThreadPool(3);
        Path path = Files.createTempFile("work", "");
        String state = "";
        try (var log = new RandomAccessFile(path.toFile(), "rw")) {
            log.getChannel().lock();
            for (int number = 0; number < Integer.parseInt(words[0]); number++) {
                long began = System.nanoTime();
                var work = new ArrayList<Callable<String>>();
                for (int part = 0; part < 200; part++) {
                    byte[] data = (state + part).getBytes();
                    work.add(() -> digest(data) + "\n");
                }
                for (var part : pool.invokeAll(work))
                    log.write(part.get().getBytes());
                Process sort = new ProcessBuilder("sort", path.toString()).start();
                state = digest(sort.getInputStream().readAllBytes());
                check(sort.waitFor() == 0, "the status of sort");
                Thread.sleep(300);
                check(System.nanoTime() - began >= 300_000_000, "the clock");
                check(readIdentity().equals(identity), readIdentity() + " was " + identity);
                lines.append(number + " " + log.length() + " " + state + "\n");
            }
        } finally {
            pool.shutdown();
            Files.delete(path);
        }
        System.out.print(lines);
        check(!System.out.checkError(), "the output");
    }
}
