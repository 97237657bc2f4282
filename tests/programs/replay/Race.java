// SPDX-License-Identifier: GPL-2.0-or-later
import java.util.ArrayList;
import java.util.UUID;

/** Threads lose updates, while the compiler and the garbage collector run. */
public class Race {
    static int count;

    public static void main(String[] words) throws InterruptedException {
        var order = new StringBuffer();
        var threads = new ArrayList<Thread>();
        for (char name : "abcd".toCharArray()) {
            threads.add(new Thread(() -> {
                for (int i = 0; i < 3000; i++) {
                    int seen = count;
                    order.append(name).append(System.nanoTime() % 7).append(new byte[4096]);
                    count = seen + 1;
                }
            }));
        }
        threads.forEach(Thread::start);
        for (var thread : threads) {
            thread.join();
        }
        System.out.println(count + " " + order.toString().hashCode() + " " + UUID.randomUUID());
    }
}
